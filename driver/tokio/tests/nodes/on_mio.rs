//! Runs the tests of both drivers on mio, and tests its blocking handle.

#[path = "both.rs"]
#[allow(clippy::duplicate_mod)]
mod both;

use quorate_core::replica::StateMachine;
use quorate_mio::{AsyncHandle as Handle, Config, Durable, Files, MemoryDisk, Role, StartError, Tcp, Typed};

use crate::store::{Reply, Store, append, config};

fn tcp(port: std::net::TcpListener) -> Tcp {
    port.into()
}

fn spawn<S: StateMachine>(config: Config, files: Files, tcp: Tcp) -> Result<Handle<S>, StartError> {
    Ok(quorate_mio::spawn(config, files, tcp)?.as_async().clone())
}

fn spawn_on_disk<S: StateMachine + Durable>(
    config: Config,
    state: S,
    files: Files,
    tcp: Tcp,
) -> Result<Handle<S>, StartError> {
    Ok(quorate_mio::spawn_on_disk(config, state, files, tcp)?.as_async().clone())
}

#[test]
fn blocking_call_within_an_inspection_panics_instead_of_waiting_for_itself() {
    let tcp = Tcp::bind("127.0.0.1:0").unwrap();
    let config = config(1, [(1, tcp.local_addr().unwrap())]);
    let node = quorate_mio::spawn::<Typed<Store>>(config, MemoryDisk::default(), tcp).unwrap();
    for length in 1..=2 {
        let [outer, inner] = [node.clone(), node.clone()];
        assert!(std::thread::spawn(move || outer.inspect(move |_| inner.write(append("b")))).join().is_err());
        assert_eq!((node.write(append("a")), node.role().role), (Ok(Reply::Length(length)), Role::Leader));
    }
    assert_eq!((node.shutdown(), node.role().role), (Ok(()), Role::Follower));
}
