//! Parts of a program that was written against d2128ca. They need what the signatures in `old_paths.rs` do not
//! show: `Send`, conversions, and the types of fields.
//!
//! Nothing here runs: it compiles, or a promise to users is broken. Then fix the library, not this file.
#![allow(dead_code)]

use std::error::Error;
use std::fmt::{Debug, Display};
use std::net::TcpListener;

use futures_util::Stream;
use quorate_mio::{
    Applied, AsyncHandle, AsyncWatch, Config, Freshness, Handle, Health, MemoryDisk, Model, RoleChange, Tcp,
    Typed, Watch, WatchError, spawn,
};

type Outcome<T> = Result<T, Box<dyn Error + Send + Sync>>;

/// Both drivers take the same settings.
fn start<M: Model>(mut config: quorate_tokio::Config, port: TcpListener) -> Outcome<Handle<Typed<M>>> {
    config.may_found = false;
    config.admits_joiners = true;
    config.self_repair = true;
    config.watch_bytes = 1_usize;
    let node = spawn::<Typed<M>>(config, MemoryDisk::default(), Tcp::from(port))?;
    Ok(node.as_async().clone().into())
}

/// Every call can run in a task of its own, although the model is not `Sync`.
fn call<M: Model<Query: Send, Reply: Send>>(
    node: AsyncHandle<Typed<M>>,
    command: M::Command,
    query: M::Query,
) {
    tokio::spawn(async move {
        let role: RoleChange = node.role();
        node.next_role(role).await;
        node.write_until_known(command).await?;
        node.read_local(query, Freshness::MinIndex(1_u64)).await?;
        let ((), mut watch) = node.watch(|_| ()).await?;
        if let Applied::Command { command, reply, .. } = watch.recv().await? {
            let _: (M::Command, M::Reply) = (command, reply);
        }
        node.snapshot().await?;
        node.health().await?;
        node.metrics().await?;
        node.warnings().await?;
        Outcome::Ok(node.leave().await?)
    });
}

fn traits<M: Model + Debug>(health: &Health) {
    fn sent<T: Debug + Send + 'static>() {}
    fn cloned<T: Clone + Debug + Send + Sync + 'static>() {}
    fn compared<T: Clone + Eq + Error>() {}
    fn stream<T: Stream<Item = Result<I, WatchError>> + Unpin, I>() {}

    let _ = (sent::<Tcp>, sent::<Watch<Typed<M>>>, compared::<WatchError>);
    let _ = (cloned::<Handle<Typed<M>>>, cloned::<AsyncHandle<Typed<M>>>, cloned::<Config>, cloned::<Health>);
    let _ = stream::<AsyncWatch<Typed<M>>, Applied<M::Command, M::Reply>>;
    let _: &dyn Display = health;
}

#[cfg(feature = "tls")]
fn secure(tcp: quorate_tokio::Tcp, tls: &quorate_mio::Tls) -> impl quorate_tokio::Transport {
    tcp.with_tls(tls.clone())
}

/// Rustdoc's JSON lacks the methods of `Clock`, because a hidden module defines it.
fn clock() -> (quorate_core::time::Now, u64) {
    let clock: &quorate_files::Clock = &quorate_files::Clock::start();
    (clock.now(), clock.mono())
}
