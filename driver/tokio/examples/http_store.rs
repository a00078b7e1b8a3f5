//! A replicated key-value store over HTTP, with axum. Each process is one node.
//!
//! ```sh
//! PEERS="127.0.0.1:7211 127.0.0.1:7212 127.0.0.1:7213"
//! for id in 1 2 3; do http_store $id data/$id 127.0.0.1:808$id $PEERS & done
//!
//! curl -X PUT  -d hello     localhost:8081/keys/greeting
//! curl -X POST -d ', world' localhost:8082/keys/greeting    # appends
//! curl                      localhost:8083/keys/greeting    # hello, world
//! curl                      localhost:8081/leader
//! ```
//!
//! A write runs once even if the leader is killed. Only a client whose own node dies cannot know whether its
//! write has run. To retry safely at another node, it opens a session and numbers its writes:
//!
//! ```sh
//! SESSION=$(curl -X POST localhost:8081/sessions)
//! curl -X POST -d '!' "localhost:8081/keys/greeting?session=$SESSION&seq=1"
//! curl -X POST -d '!' "localhost:8082/keys/greeting?session=$SESSION&seq=1"    # appends nothing
//! ```

use std::collections::BTreeMap;

use axum::Router;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::routing::{get, post};
use quorate_tokio::{CallError, Config, Context, Files, Handle, Model, Tcp, Typed, spawn};
use serde::{Deserialize, Serialize};

#[derive(Default, Clone, Serialize, Deserialize)]
struct Store(BTreeMap<String, String>);

#[derive(Serialize, Deserialize)]
enum Command {
    Put(String, String),
    Append(String, String),
}

impl Model for Store {
    type Command = Command;
    type Query = String;
    type Reply = Option<String>;

    fn apply(&mut self, _: Context, command: Command) -> Option<String> {
        match command {
            Command::Put(key, value) => _ = self.0.insert(key, value),
            Command::Append(key, tail) => self.0.entry(key).or_default().push_str(&tail),
        }
        None
    }

    fn query(&self, _: Context, key: String) -> Option<String> {
        self.0.get(&key).cloned()
    }
}

type Node = Handle<Typed<Store>>;
type Response = Result<String, (StatusCode, String)>;

/// The optional query parameters of a write: a session and a sequence number, which let the client retry it
/// safely.
#[derive(Deserialize)]
struct Numbered {
    session: Option<u64>,
    seq: Option<u64>,
}

fn failure(error: CallError) -> (StatusCode, String) {
    let status = match error {
        CallError::Session(_) => StatusCode::CONFLICT,
        _ if error.may_have_run() => StatusCode::GATEWAY_TIMEOUT,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    };
    (status, error.to_string())
}

async fn write(node: &Node, numbered: Numbered, command: Command) -> Response {
    let reply = match (numbered.session, numbered.seq) {
        (Some(session), Some(seq)) => node.write_once(session, seq, command).await,
        (None, None) => node.write(command).await,
        _ => return Err((StatusCode::BAD_REQUEST, "not done: give both session and seq, or neither".into())),
    };
    reply.map(Option::unwrap_or_default).map_err(failure)
}

async fn put(
    node: State<Node>,
    Path(key): Path<String>,
    Query(numbered): Query<Numbered>,
    value: String,
) -> Response {
    write(&node, numbered, Command::Put(key, value)).await
}

async fn append(
    node: State<Node>,
    Path(key): Path<String>,
    Query(numbered): Query<Numbered>,
    tail: String,
) -> Response {
    write(&node, numbered, Command::Append(key, tail)).await
}

async fn read(node: State<Node>, Path(key): Path<String>) -> Response {
    node.read(key).await.map_err(failure)?.ok_or((StatusCode::NOT_FOUND, "no such key".into()))
}

async fn open_session(node: State<Node>) -> Response {
    node.open_session().await.map(|session| session.to_string()).map_err(failure)
}

async fn leader(node: State<Node>) -> Response {
    let leader = node.role().borrow().leader;
    leader.map(|id| id.to_string()).ok_or((StatusCode::SERVICE_UNAVAILABLE, "no leader is known".into()))
}

async fn serve() -> Result<(), Box<dyn std::error::Error>> {
    const USAGE: &str = "usage: http_store ID DIRECTORY HTTP_ADDRESS PEER_ADDRESS_1 PEER_ADDRESS_2 …";
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [id, directory, http, peers @ ..] = &arguments[..] else { return Err(USAGE.into()) };
    let id: u64 = id.parse().map_err(|_| USAGE)?;
    let (_, own) = (1..).zip(peers).find(|(number, _)| *number == id).ok_or(USAGE)?;

    let (listener, transport) = (tokio::net::TcpListener::bind(http).await?, Tcp::bind(own).await?);
    let node: Node = spawn(Config::new(id, (1..).zip(peers)), Files::open(directory.as_ref())?, transport)?;
    let routes = Router::new()
        .route("/keys/{key}", get(read).put(put).post(append))
        .route("/sessions", post(open_session))
        .route("/leader", get(leader))
        .with_state(node.clone());

    tokio::select! {
        served = axum::serve(listener, routes) => served?,
        ended = node.ended() => ended?,
        signal = tokio::signal::ctrl_c() => signal?,
    }
    Ok(node.shutdown().await?)
}

#[tokio::main]
async fn main() {
    // Print the node's log messages, which explain, for example, why a peer is unreachable or why the cluster
    // does not form.
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    if let Err(error) = serve().await {
        eprintln!("{error}");
        std::process::exit(1);
    }
}
