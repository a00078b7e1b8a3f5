//! One node of a replicated SQLite, with an HTTP interface that has no authentication.
//!
//! ```sh
//! CLUSTER=notes@1=127.0.0.1:7211,2=127.0.0.1:7212,3=127.0.0.1:7213
//! for id in 1 2 3; do sqlite-server $id data/$id 127.0.0.1:808$id 127.0.0.1:721$id $CLUSTER & done
//!
//! curl localhost:8081/execute --json '{"sql": "CREATE TABLE notes (id INTEGER PRIMARY KEY, text)"}'
//! curl localhost:8082/execute --json '{"sql": "INSERT INTO notes (text) VALUES (?)", "params": ["hello"]}'
//! curl localhost:8083/query   --json '{"sql": "SELECT * FROM notes"}'    # [[1,"hello"]]
//! ```
//!
//! With the name before the `@`, nodes join, move and repair themselves. Beyond loopback, give all nodes the same
//! variable `SECRET`, and call `/found` once.
//!
//! | route | effect |
//! | --- | --- |
//! | `POST /execute` | runs a statement on every node, or several as `BEGIN; …; COMMIT` |
//! | `POST /query` | runs a linearizable `SELECT` on this node |
//! | `POST /sessions` | opens a session |
//! | `POST /sessions/{session}/{seq}` | like `/execute`, but a repeated request gets the first reply and runs nothing |
//! | `POST /backup` | writes the file `backup` in the node's directory |
//! | `POST /backup/local` | the same without a majority, from what this node has applied |
//! | `POST /found` | founds a new cluster of the empty nodes |
//! | `POST /upgrade` | allows the SQL of this build, once all nodes have it |
//! | `PUT /members/{id}`, `DELETE /members/{id}` | adds the node whose peer address is the body, or removes a node |
//! | `GET /status` | shows the leader, the applied index, and the numbers of snapshots |
//!
//! A statement whose reply would exceed 1 MiB fails and changes nothing. Without that limit, one command could make
//! every node run out of memory, and again at each start.

use std::fs::File;
use std::path::PathBuf;

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::{get, post, put};
use axum::{Json, Router};
use quorate_databases::sqlite::{Rows, Sqlite, Statement};
use quorate_sqlite::{PlainBackup, export_file};
use quorate_tokio::{
    CallError, Config, Files, Handle, OnDisk, StateError, Tcp, found_from, restore, spawn_on_disk,
};
use serde_json::{Value, json};
use tempfile::NamedTempFile;

const USAGE: &str =
    "usage: sqlite-server ID DIRECTORY HTTP_ADDRESS PEER_ADDRESS NAME@ID=PEER_ADDRESS,... [LOG_BYTES]
       sqlite-server restore BACKUP ID DIRECTORY PEER_ADDRESS
       sqlite-server found SQLITE_FILE ID DIRECTORY PEER_ADDRESS
       sqlite-server unpack BACKUP SQLITE_FILE";

type Node = Handle<OnDisk<Sqlite>>;
type Response = Result<Json<Value>, (StatusCode, String)>;

fn failure(error: CallError) -> (StatusCode, String) {
    let status = match error {
        CallError::Session(_) => StatusCode::CONFLICT,
        _ if error.may_have_run() => StatusCode::GATEWAY_TIMEOUT,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    };
    (status, error.to_string())
}

fn respond(reply: Result<Rows, CallError>) -> Response {
    reply.map_err(failure)?.map(|rows| Json(rows.into())).map_err(|text| (StatusCode::BAD_REQUEST, text))
}

async fn execute(node: State<Node>, Json(statement): Json<Statement>) -> Response {
    respond(node.write(statement).await)
}

async fn execute_once(
    node: State<Node>,
    Path((session, seq)): Path<(u64, u64)>,
    Json(statement): Json<Statement>,
) -> Response {
    respond(node.write_once(session, seq, statement).await)
}

async fn query(node: State<Node>, Json(statement): Json<Statement>) -> Response {
    respond(node.read(statement).await)
}

async fn open_session(node: State<Node>) -> Response {
    Ok(Json(node.open_session().await.map_err(failure)?.into()))
}

/// Adds a learner unless the node is a member already, and promotes it. Repeat the request if the node needs
/// longer than the timeout to catch up.
async fn add(node: State<Node>, Path(id): Path<u64>, address: String) -> Response {
    if !node.status().await.map_err(failure)?.members.contains_key(&id.into()) {
        node.add_learner(id, address).await.map_err(failure)?;
    }
    node.promote(id).await.map(|()| Json(Value::Null)).map_err(failure)
}

async fn remove(node: State<Node>, Path(id): Path<u64>) -> Response {
    node.remove(id).await.map(|()| Json(Value::Null)).map_err(failure)
}

async fn found(node: State<Node>) -> Response {
    node.found().await.map(|()| Json(Value::Null)).map_err(failure)
}

async fn upgrade(node: State<Node>) -> Response {
    node.upgrade().await.map(|()| Json(Value::Null)).map_err(failure)
}

async fn status(node: State<Node>) -> Response {
    let status = node.status().await.map_err(failure)?;
    let (leader, applied) = status.raft.map(|it| (it.leader.map(|id| id.0), it.applied)).unzip();
    let (made, installed) = (status.counters.snapshots_saved, status.counters.snapshots_installed);
    Ok(Json(
        json!({"leader": leader, "applied": applied, "snapshots_made": made, "snapshots_installed": installed}),
    ))
}

/// Writes a backup, which replaces the last one only when it is complete and synced.
async fn backup(node: Node, directory: PathBuf, is_local: bool) -> std::io::Result<()> {
    let file = NamedTempFile::new_in(directory.join("database/temporary"))?;
    let file = if is_local { node.backup_local(file).await? } else { node.backup(file).await? };
    tokio::task::block_in_place(|| {
        file.as_file().sync_all()?;
        file.persist(directory.join("backup"))?;
        File::open(directory)?.sync_all()
    })
}

async fn serve(
    mut config: Config,
    directory: PathBuf,
    http: &str,
    peer: &str,
    rest: &[&str],
) -> Result<(), StateError> {
    if let [bytes] = rest {
        let bytes: u64 = bytes.parse().map_err(|_| USAGE)?;
        config.node.snapshot_log_bytes = Some(bytes);
        config.node.segment_bytes = config.node.segment_bytes.min(bytes);
        config.node.raft.trailing_bytes = config.node.raft.trailing_bytes.min(bytes as usize);
    }
    if let Ok(secret) = std::env::var("SECRET") {
        config = config.secret(secret);
    }
    let (listener, transport) = (tokio::net::TcpListener::bind(http).await?, Tcp::bind(peer).await?);
    let files = Files::open(&directory.join("log"))?;
    let state = OnDisk::from(Sqlite::open(&directory.join("database"))?);
    let node: Node = spawn_on_disk(config, state, files, transport)?;
    let backup = |is_local, directory| {
        move |State(node)| async move {
            backup(node, directory, is_local)
                .await
                .map_err(|error| (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))
        }
    };
    let routes = Router::new()
        .route("/execute", post(execute))
        .route("/query", post(query))
        .route("/sessions", post(open_session))
        .route("/sessions/{session}/{seq}", post(execute_once))
        .route("/backup", post(backup(false, directory.clone())))
        .route("/backup/local", post(backup(true, directory)))
        .route("/members/{id}", put(add).delete(remove))
        .route("/found", post(found))
        .route("/upgrade", post(upgrade))
        .route("/status", get(status))
        .with_state(node.clone());
    tokio::select! {
        served = axum::serve(listener, routes) => served?,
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

async fn run(arguments: &[&str]) -> Result<(), StateError> {
    let number = |id: &str| id.parse::<u64>().map_err(|_| USAGE);
    match *arguments {
        ["unpack", backup, file] => {
            let mut plain = PlainBackup::create(file)?;
            std::io::copy(&mut File::open(backup)?, &mut plain)?;
            Ok(plain.finish()?)
        }
        [verb @ ("restore" | "found"), file, id, directory, peer] => {
            let (id, files) = (number(id)?, || Files::open(&PathBuf::from(directory).join("log")));
            match verb {
                "restore" => restore(File::open(file)?, &files()?, id, peer)?,
                _ => found_from(export_file(file)?, &files()?, id, peer)?,
            }
            eprintln!("start it: sqlite-server {id} {directory} HTTP_ADDRESS {peer} NAME@{id}={peer}");
            Ok(())
        }
        [id, directory, http, peer, cluster, ref rest @ ..] if rest.len() <= 1 => {
            let (name, peers) = cluster.rsplit_once('@').ok_or(USAGE)?;
            let peers = peers
                .split(',')
                .map(|it| it.split_once('=').ok_or(USAGE).and_then(|(id, at)| Ok((number(id)?, at))));
            let (id, peers) = (number(id)?, peers.collect::<Result<Vec<_>, _>>()?);
            serve(Config::cluster(name, id, peers), directory.into(), http, peer, rest).await
        }
        _ => Err(USAGE.into()),
    }
}

#[tokio::main]
async fn main() {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    if let Err(error) = run(&arguments.iter().map(String::as_str).collect::<Vec<_>>()).await {
        eprintln!("{error}");
        std::process::exit(1);
    }
}
