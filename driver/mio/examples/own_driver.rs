//! A complete driver: `own_driver ID ADDRESS…` runs one node, and appends each line of its input to a replicated tape.

use std::io::{ErrorKind::WouldBlock, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::{collections::BTreeMap, env, io, panic, sync::mpsc, task::Waker, thread, time::Duration};

use quorate_core::node::embedded::{Action, Config, Embedded};
use quorate_core::{clerk::Call, contract::Monitor, node::Event, replica::testing::Tape};
use quorate_files::{Clock, Files, Lanes, SUPERVISOR};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let id: u64 = env::args().nth(1).ok_or("usage: own_driver ID ADDRESS…")?.parse()?;
    let listener = TcpListener::bind(env::args().nth(id as usize + 1).ok_or("no such node")?)?;
    listener.set_nonblocking(true)?;
    let random = u128::from(getrandom::u64()?) << 64 | u128::from(getrandom::u64()?);
    let config = Config::new(id, (1..).zip(env::args().skip(2)), random).named("tape");
    let clock = Clock::start();
    let mut node = Embedded::<Tape, String>::new(config, SUPERVISOR, clock.now())?;
    let mut disk = Lanes::start(&Files::open(format!("data/{id}").as_ref())?, Waker::noop())?;
    let (mut sockets, mut events, mut task) = (BTreeMap::new(), Vec::new(), None);
    let mut monitor = Monitor::new();
    let ((typed, lines), (dialled, connections)) = (mpsc::sync_channel(1024), mpsc::channel());
    thread::spawn(move || io::stdin().lines().map_while(Result::ok).try_for_each(|it| typed.send(it)));

    loop {
        // 1. Wait. A runtime would wait for its sockets, the disk's waker and `node.deadline()`.
        thread::sleep(Duration::from_millis(1));

        // 2. Pass on what has happened.
        lines.try_iter().take(1024).for_each(|line| node.call(line.clone(), Call::Write(line.into())));
        disk.collect(node.node(), &mut events);
        if let Some(thread) = task.take_if(|it| thread::JoinHandle::is_finished(it)) {
            events.push(thread.join().unwrap_or_else(|cause| panic::resume_unwind(cause)));
        }
        events.drain(..).for_each(|event| node.report(event));
        let accepted = listener.accept().ok().and_then(|(it, _)| Some((node.accept()?, Ok(it))));
        for (link, socket) in connections.try_iter().chain(accepted) {
            let prepare = |it: TcpStream| it.set_nonblocking(true).and(it.set_nodelay(true)).map(|()| it);
            match socket.and_then(prepare).map(|it| sockets.insert(link, it)) {
                Ok(_) => node.connected(link),
                Err(error) => node.closed(link, error),
            }
        }
        for (&link, socket) in &mut sockets {
            while let Some(space) = node.input(link) {
                match socket.read(space) {
                    Ok(len) => node.received(link, len),
                    Err(error) if error.kind() == WouldBlock => break,
                    Err(error) => node.closed(link, error),
                }
            }
        }
        node.wake();

        // 3. Step, and 4. perform. The monitor is optional, and finds mistakes of this loop.
        let now = clock.now();
        monitor.before_embedded_step(now, &node)?;
        let actions = node.step(now);
        monitor.after_step(&actions);
        for action in actions {
            match action {
                Action::Done { tag, result } => println!("{tag}: {result:?}"),
                Action::Node(work) => drop(disk.perform(work)),
                Action::Run(slow) => task = Some(thread::spawn(|| Event::TaskDone(slow.run()))),
                Action::Connect { link, address, .. } => {
                    let dialled = dialled.clone();
                    thread::spawn(move || dialled.send((link, TcpStream::connect(address))));
                }
                Action::Close(link) => drop(sockets.remove(&link)),
                Action::Note(text) | Action::Warn(text) => eprintln!("{text}"),
                Action::Ended(end) => return Ok(end.map_err(|fault| fault.to_string())?),
                _ => {}
            }
        }
        for (&link, socket) in &mut sockets {
            while let Some(written) = { node.output(link).next().map(|bytes| socket.write(bytes)) } {
                match written {
                    Ok(len) => node.written(link, len),
                    Err(error) if error.kind() == WouldBlock => break,
                    Err(error) => node.closed(link, error),
                }
            }
        }
    }
}
