//! The program of `test_http_store.py`: a store over HTTP, with watches, leases and sessions. Each process is one node.
//!
//! The test never asks a node to change its cluster, so each node upgrades the cluster by itself. A real program should leave that
//! to its operator, because no earlier build starts afterwards.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Path, Query, State};
use axum::http::{Method, StatusCode};
use axum::routing::{get, post};
use futures_util::{StreamExt, stream};
use quorate_tokio::{
    Applied, CallError, Config, Context, Files, Freshness, Handle, Model, Tcp, Tls, Typed, spawn,
};
use serde::{Deserialize, Serialize};
use serde_json::json;

/// The feature level of this build. Level 1 has added `Edit::Delete`.
const LEVEL: u64 = 1;

#[derive(Default, Clone, Serialize, Deserialize)]
struct Store {
    entries: BTreeMap<String, Entry>,
    leases: BTreeSet<(u64, String)>,
}

#[derive(Default, Clone, Serialize, Deserialize)]
struct Entry {
    value: String,
    /// The end of the lease, in Unix milliseconds.
    until: Option<u64>,
}

#[derive(Serialize, Deserialize)]
enum Edit {
    Put(String),
    Append(String),
    Lease { holder: String, ttl_ms: u64 },
    Delete,
}

impl Model for Store {
    type Command = (String, Edit);
    type Query = String;
    /// The key's entry, or the holder who is in the way of a lease.
    type Reply = Result<Option<Entry>, String>;

    const LEVEL: u64 = crate::LEVEL;

    fn apply(&mut self, context: Context, (key, edit): Self::Command) -> Self::Reply {
        let old = self.entries.get(&key).cloned().unwrap_or_default();
        let new = match edit {
            Edit::Put(value) => Some(Entry { value, until: None }),
            Edit::Append(tail) => Some(Entry { value: old.value + &tail, ..old }),
            Edit::Lease { holder, .. } if self.entries.contains_key(&key) && holder != old.value => {
                return Err(old.value);
            }
            Edit::Lease { holder, ttl_ms } => {
                Some(Entry { value: holder, until: Some(context.unix_ms.saturating_add(ttl_ms)) })
            }
            Edit::Delete => None,
        };
        self.entries.remove(&key);
        self.leases.remove(&(old.until.unwrap_or(0), key.clone()));
        if let Some(entry) = &new {
            self.leases.extend(entry.until.map(|until| (until, key.clone())));
            self.entries.insert(key, entry.clone());
        }
        Ok(new)
    }

    fn query(&self, _: Context, key: String) -> Self::Reply {
        Ok(self.entries.get(&key).cloned())
    }

    fn next_deadline(&self) -> Option<u64> {
        self.leases.first().map(|lease| lease.0)
    }

    fn expire(&mut self, context: Context) {
        while self.next_deadline().is_some_and(|until| until <= context.unix_ms) {
            self.leases.pop_first().and_then(|(_, key)| self.entries.remove(&key));
        }
    }

    fn level((_, edit): &Self::Command) -> u64 {
        matches!(edit, Edit::Delete).into()
    }
}

type Node = Handle<Typed<Store>>;
type Response<T = String> = Result<T, (StatusCode, String)>;

#[derive(Deserialize)]
struct Options {
    session: Option<u64>,
    seq: Option<u64>,
    ttl_ms: Option<u64>,
    max_age_ms: Option<u64>,
}

fn failure(error: CallError) -> (StatusCode, String) {
    let status = match error {
        CallError::Session(_) => StatusCode::GONE,
        _ if error.may_have_run() => StatusCode::GATEWAY_TIMEOUT,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    };
    (status, error.to_string())
}

async fn write(
    node: State<Node>,
    method: Method,
    key: Path<String>,
    options: Query<Options>,
    body: String,
) -> Response<()> {
    let edit = match (method, options.ttl_ms) {
        (Method::PUT, Some(ttl_ms)) => Edit::Lease { holder: body, ttl_ms },
        (Method::PUT, None) => Edit::Put(body),
        (Method::POST, _) => Edit::Append(body),
        _ => Edit::Delete,
    };
    let reply = match (options.session, options.seq) {
        (Some(session), Some(seq)) => node.write_once(session, seq, (key.0, edit)).await,
        (None, None) => node.write((key.0, edit)).await,
        _ => return Err((StatusCode::BAD_REQUEST, "not done: give both session and seq, or neither".into())),
    };
    reply.map_err(failure)?.map(drop).map_err(|holder| (StatusCode::CONFLICT, holder))
}

async fn read(node: State<Node>, Path(key): Path<String>, options: Query<Options>) -> Response {
    let reply = match options.max_age_ms {
        Some(age) => node.read_local(key, Freshness::MaxAge(Duration::from_millis(age))).await,
        None => node.read(key).await,
    };
    let entry = reply.map_err(failure)?.unwrap_or_default();
    entry.map(|it| it.value).ok_or((StatusCode::NOT_FOUND, "no such key".into()))
}

/// Sends lines of JSON. After a line with an `error`, the response ends, and the client watches again.
async fn watch(node: State<Node>) -> Response<Body> {
    let (entries, changes) = node.watch(|store| store.entries.clone()).await.map_err(failure)?;
    let first = stream::iter([json!({ "index": changes.index(), "entries": entries })]);
    let lines = first.chain(changes.filter_map(async |change| {
        Some(match change {
            Ok(Applied::Command { context, command: (key, _), reply }) => {
                json!({ "index": context.index, "key": key, "entry": reply.ok()? })
            }
            Ok(Applied::Expiry { context }) => json!({ "index": context.index, "expired": context.unix_ms }),
            Err(error) => json!({ "error": error.to_string() }),
        })
    }));
    Ok(Body::from_stream(lines.map(|line| std::io::Result::Ok(format!("{line}\n")))))
}

async fn ready(node: State<Node>) -> Response {
    let health = node.health().await.map_err(failure)?;
    let text = format!("{health}\n");
    if health.is_ready() { Ok(text) } else { Err((StatusCode::SERVICE_UNAVAILABLE, text)) }
}

/// Turns this build's commands on, as soon as all members run it.
async fn upgrade(node: Node) {
    while node.upgrade().await.is_err() {
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

async fn serve() -> Result<(), Box<dyn std::error::Error>> {
    const USAGE: &str =
        "usage: http_store ID DIRECTORY HTTP_ADDRESS PEER_ADDRESS (cluster | leave) NAME ID=PEER…";
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [id, directory, http, own, mode, name, peers @ ..] = &arguments[..] else { return Err(USAGE.into()) };
    if mode != "cluster" && mode != "leave" {
        return Err(USAGE.into());
    }
    let peers = peers.iter().map(|it| it.split_once('=').and_then(|(id, at)| Some((id.parse().ok()?, at))));
    let config = Config::cluster(name, id.parse::<u64>()?, peers.collect::<Option<Vec<_>>>().ok_or(USAGE)?);
    let pems =
        std::env::var("TLS").map(|at| ["ca.pem", "node.pem", "node.key"].map(|it| format!("{at}/{it}")));
    let tls = pems.ok().map(|[ca, own, key]| Tls::from_pem_files(ca, own, key)).transpose()?;
    let (listener, tcp) = (tokio::net::TcpListener::bind(http).await?, Tcp::bind(own).await?);
    let config = match (tls.clone(), std::env::var("SECRET")) {
        (Some(tls), _) => config.tls(tls),
        (None, Ok(secret)) => config.secret(secret),
        (None, Err(_)) => config,
    };
    let node: Node = spawn(config, Files::open(directory.as_ref())?, tcp)?;
    if mode == "leave" {
        return Ok(node.leave().await?);
    }
    tokio::spawn(upgrade(node.clone()));
    let metrics = |node: State<Node>| async move {
        node.metrics()
            .await
            .map(|text| text + &tls.iter().map(Tls::metrics).collect::<String>())
            .map_err(failure)
    };
    let routes = axum::Router::new()
        .route("/keys/{key}", get(read).put(write).post(write).delete(write))
        .route(
            "/sessions",
            post(async |node: State<Node>| {
                node.open_session().await.map(|it| it.to_string()).map_err(failure)
            }),
        )
        .route("/found", post(async |node: State<Node>| node.found().await.map_err(failure)))
        .route("/watch", get(watch))
        .route("/readyz", get(ready))
        .route("/metrics", get(metrics));
    tokio::select! {
        served = axum::serve(listener, routes.with_state(node.clone())) => served?,
        ended = node.ended() => ended?,
        signal = tokio::signal::ctrl_c() => signal?,
        signal = terminated() => signal?,
    }
    Ok(node.shutdown().await?)
}

/// Waits for SIGTERM, with which systemd and Kubernetes stop a program.
async fn terminated() -> std::io::Result<()> {
    #[cfg(unix)]
    tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate())?.recv().await;
    #[cfg(not(unix))]
    std::future::pending::<()>().await;
    Ok(())
}

#[tokio::main]
pub(crate) async fn main() {
    // The node's log explains, for example, why a peer is unreachable.
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    if let Err(error) = serve().await {
        eprintln!("{error}");
        std::process::exit(1);
    }
}
