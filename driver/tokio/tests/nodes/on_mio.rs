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

#[test]
fn blocking_watch_has_a_timeout_and_is_an_iterator() {
    let tcp = Tcp::bind("127.0.0.1:0").unwrap();
    let config = config(1, [(1, tcp.local_addr().unwrap())]);
    let node = quorate_mio::spawn::<Typed<Store>>(config, MemoryDisk::default(), tcp).unwrap();
    let ((), mut watch) = node.watch(|_| ()).unwrap();
    assert!(matches!(watch.recv_timeout(std::time::Duration::ZERO), Ok(None)));
    for text in ["a", "b"] {
        node.write(append(text)).unwrap();
    }
    assert!(matches!(watch.recv_timeout(std::time::Duration::MAX), Ok(Some(_))));
    assert_eq!((node.transfer_leadership(Some(node.id())), node.shutdown()), (Ok(()), Ok(())));
    assert_eq!(Vec::from_iter(watch.map(|it| it.is_ok())), [true, false]);
}

#[test]
fn write_within_a_blocking_read_panics_instead_of_waiting_for_itself() {
    let tcp = Tcp::bind("127.0.0.1:0").unwrap();
    let config = config(1, [(1, tcp.local_addr().unwrap())]);
    let node = quorate_mio::spawn::<Typed<Store>>(config, MemoryDisk::default(), tcp).unwrap();
    let reader = node.reader();
    let nested = std::panic::AssertUnwindSafe(|| reader.read_with(|_| node.write(append("b"))));
    assert!(std::panic::catch_unwind(nested).is_err());
    assert_eq!(node.write(append("a")), Ok(Reply::Length(1)));
    assert_eq!(
        reader.read_local("k".into(), quorate_mio::Freshness::Any),
        Ok(Reply::Value(Some("a".into())))
    );
}

/// Released programs rely on both.
#[test]
fn handles_are_unwind_safe_and_hide_no_method_of_a_model() {
    trait Own {
        fn share(&self, parts: usize) -> usize {
            parts
        }
        fn sample(&self, parts: usize) -> usize {
            parts
        }
        fn weigh(&self, parts: usize) -> usize {
            parts
        }
    }
    impl Own for Store {}
    fn is_unwind_safe<T: std::panic::UnwindSafe + std::panic::RefUnwindSafe>() {}
    is_unwind_safe::<(quorate_mio::Handle<Typed<Store>>, crate::store::Node)>();
    let state = Typed::<Store>::empty(0);
    assert_eq!([state.share(1), state.sample(2), state.weigh(3)], [1, 2, 3]);
}
