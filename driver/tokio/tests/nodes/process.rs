//! A node shares its process with a program, which may use up or change what belongs to the whole process.

use std::fs::{self, File};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;
use std::{env, io, thread};

use quorate_core::clerk::CallError;
use quorate_core::replica::SessionError;
use quorate_handle::internal::streams::{SockRef, send};
use quorate_mio::{Files, Handle, MemoryDisk, Tcp, Typed};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tempfile::tempdir;

use crate::store::{Node, Reply, Store, append, config};

/// Returns `true` in a process that runs only the calling test. Elsewhere, runs such a process.
fn is_alone() -> bool {
    if env::var_os("QUORATE_ALONE").is_some() {
        return true;
    }
    let mut child = Command::new(env::current_exe().unwrap());
    let output = child
        .args(["--exact", thread::current().name().unwrap()])
        .env("QUORATE_ALONE", "1")
        .output()
        .unwrap();
    assert!(String::from_utf8_lossy(&output.stdout).contains("1 passed"), "{output:?}");
    false
}

fn start(path: &Path) -> Handle<Typed<Store>> {
    let (files, tcp) = (Files::open(path).unwrap(), Tcp::bind("127.0.0.1:0").unwrap());
    quorate_mio::spawn(config(1, [(1, "127.0.0.1:1")]), files, tcp).unwrap()
}

#[track_caller]
fn wait_until(holds: impl Fn() -> bool) {
    assert!((0..6000).inspect(|_| thread::sleep(Duration::from_millis(10))).any(|_| holds()));
}

#[test]
fn node_reports_and_outlives_a_shortage_of_descriptors() {
    if !is_alone() {
        return;
    }
    let root = tempdir().unwrap();
    let node = start(root.path());
    node.write(append("a")).unwrap();
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: Some(0), ..limit }).unwrap();
    thread::scope(|scope| {
        let saved = scope.spawn(|| node.snapshot());
        wait_until(|| {
            node.health().unwrap().to_string().starts_with("not ready: its process has no file descriptor")
        });
        setrlimit(Resource::Nofile, limit).unwrap();
        assert_eq!(saved.join().unwrap(), Ok(()));
    });
    wait_until(|| node.health().unwrap().is_ready());
    assert_eq!(node.write(append("b")), Ok(Reply::Length(2)));
    setrlimit(Resource::Nofile, Rlimit { current: Some(0), ..limit }).unwrap();
    assert_eq!(node.shutdown(), Ok(()));
    setrlimit(Resource::Nofile, limit).unwrap();
}

#[test]
fn node_keeps_its_directory_when_the_working_directory_changes() {
    if !is_alone() {
        return;
    }
    let root = tempdir().unwrap();
    env::set_current_dir(&root).unwrap();
    let node = start("data".as_ref());
    node.write(append("a")).unwrap();
    env::set_current_dir("data").unwrap();
    assert_eq!((node.snapshot(), node.shutdown()), (Ok(()), Ok(())));
}

#[test]
fn write_to_a_broken_connection_raises_no_signal() {
    if !is_alone() {
        return;
    }
    let is_raised = Arc::new(AtomicBool::new(false));
    signal_hook::flag::register(signal_hook::consts::SIGPIPE, Arc::clone(&is_raised)).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let stream = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    stream.shutdown(Shutdown::Write).unwrap();
    let (socket, bytes) = (SockRef::from(&stream), [io::IoSlice::new(b"a")]);
    assert!(send(&socket, &bytes).is_err() && !is_raised.load(SeqCst));
    assert!(socket.send_vectored(&bytes).is_err() && is_raised.load(SeqCst), "the control has failed");
}

#[test]
fn directory_and_port_are_free_at_once_while_children_start() {
    let (root, is_over) = (tempdir().unwrap(), AtomicBool::new(false));
    // No other test uses this address, so none can take the port.
    let address = TcpListener::bind("127.0.13.9:0").unwrap().local_addr().unwrap();
    wait_until(|| Tcp::bind(address).is_ok());
    thread::scope(|scope| {
        scope.spawn(|| {
            while !is_over.load(SeqCst) {
                Command::new("true").status().unwrap();
            }
        });
        let run = || -> Result<(), Box<dyn std::error::Error>> {
            let (files, tcp) = (Files::open(root.path())?, Tcp::bind(address)?);
            let node: Handle<Typed<Store>> =
                quorate_mio::spawn(config(1, [(1, address.to_string())]), files, tcp)?;
            Ok(node.shutdown()?)
        };
        let failures = Vec::from_iter((0..50).filter_map(|_| run().err()));
        is_over.store(true, SeqCst);
        assert!(failures.is_empty(), "{failures:?}");
    });
}

#[test]
fn nodes_connect_by_name_and_back_up_while_the_blocking_pool_is_busy() {
    let runtime =
        tokio::runtime::Builder::new_current_thread().max_blocking_threads(1).enable_all().build().unwrap();
    let (_release, job) = std::sync::mpsc::channel::<()>();
    runtime.spawn_blocking(move || job.recv());
    runtime.block_on(async {
        let bind = async || quorate_tokio::Tcp::bind("127.0.0.1:0").await.unwrap();
        let ports = [(1, bind().await), (2, bind().await)];
        let peers =
            ports.each_ref().map(|(id, it)| (*id, format!("localhost:{}", it.local_addr().unwrap().port())));
        let nodes: [Node; 2] = ports.map(|(id, tcp)| {
            quorate_tokio::spawn(config(id, peers.clone()), MemoryDisk::default(), tcp).unwrap()
        });
        assert_eq!(nodes[0].write(append("a")).await, Ok(Reply::Length(1)));
        assert!(!nodes[1].backup(Vec::new()).await.unwrap().is_empty());
    });
}

#[test]
fn node_without_its_directory_refuses_writes_and_fills_a_new_directory() {
    let root = tempdir().unwrap();
    let path = root.path().join("data");
    let node = start(&path);
    node.write(append("a")).unwrap();
    fs::rename(&path, root.path().join("gone")).unwrap();
    wait_until(|| node.health().unwrap().to_string().starts_with("not ready: its data directory is missing"));
    assert!(!node.write(append("x")).unwrap_err().may_have_run());
    fs::create_dir(&path).unwrap();
    wait_until(|| node.status().unwrap().counters.damaged_files > 0);
    assert!(Files::open(&path).is_err(), "the new directory is not locked");
    wait_until(|| !node.health().unwrap().needed.unwrap().contains("damaged"));
    node.write(append("b")).unwrap();
    node.shutdown().unwrap();
    assert_eq!(start(&path).write(append("c")), Ok(Reply::Length(3)));
}

#[test]
fn session_from_after_a_backup_is_not_given_out_again() {
    let root = tempdir().unwrap();
    let [old, backup] = ["old", "backup"].map(|name| root.path().join(name));
    let node = start(&old);
    node.write(append("a")).unwrap();
    node.backup(File::create(&backup).unwrap()).unwrap();
    let mut earlier = Vec::from_iter((0..5).map(|_| node.open_session().unwrap()));
    for path in ["first", "second"].map(|name| root.path().join(name)) {
        quorate_mio::restore(File::open(&backup).unwrap(), &Files::open(&path).unwrap(), 1, "127.0.0.1:1")
            .unwrap();
        let node = start(&path);
        let sessions = Vec::from_iter((0..5).map(|_| node.open_session().unwrap()));
        for &session in &sessions {
            node.write_once(session, 1, append("new")).unwrap();
        }
        node.backup(File::create(path.with_extension("backup")).unwrap()).unwrap();
        node.shutdown().unwrap();
        // The new ids must also pass through a snapshot.
        let (file, path) = (File::open(path.with_extension("backup")).unwrap(), path.with_extension("next"));
        quorate_mio::restore(file, &Files::open(&path).unwrap(), 1, "127.0.0.1:1").unwrap();
        let node = start(&path);
        assert_eq!(node.write_once(sessions[0], 1, append("new")), Ok(Reply::Length(4)));
        for &session in &earlier {
            assert_eq!(
                node.write_once(session, 1, append("old")),
                Err(CallError::Session(SessionError::Expired))
            );
        }
        earlier.extend(sessions);
    }
}
