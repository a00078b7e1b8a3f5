//! Sessions that end on time, with a feed of their ends and the command line for operators. `logins help` lists the commands.

use std::time::Duration;

use quorate_mio::{
    Access, ClientConfig, Config, Cursor, Follower, Page, Retention, StateError, Tcp, Watching, connect,
    serve, start_on_disk,
};
use quorate_sqlite::{Error, Feed, Read, Sqlite, Write, calls, from_row};

#[derive(Debug, serde::Serialize, serde::Deserialize)]
struct Session {
    token: String,
    user: String,
}

const ENDED: Feed<Session> = Feed::new("ended");

struct Logins;

#[calls(migrations = "examples/logins")]
impl Logins {
    fn log_in(tx: &Write<'_>, user: &str, ms: u32) -> Result<String, Error> {
        let insert = "INSERT INTO sessions VALUES (hex(randomblob(8)), ?, now_ms() + ?) RETURNING token";
        tx.query_row(insert, (user, ms), |row| row.get(0))
    }

    fn ended_sessions(tx: &Read<'_>, after: Cursor) -> Result<Page<Session>, Error> {
        ENDED.page(tx, after, |_| true)
    }

    fn next_deadline(tx: &Read<'_>) -> Result<Option<u64>, Error> {
        tx.query_row("SELECT min(until) FROM sessions", [], |row| row.get(0))
    }

    fn expire(tx: &Write<'_>) -> Result<(), Error> {
        let delete = "DELETE FROM sessions WHERE rowid IN (SELECT rowid FROM sessions WHERE until <= now_ms() \
                      ORDER BY until, rowid LIMIT 1000) RETURNING *";
        tx.query_rows(delete, [], from_row)?.iter().try_for_each(|it| ENDED.push(tx, it).map(drop))
    }
}

fn main() -> Result<(), StateError> {
    quorate_cli::mount_on_disk::<Sqlite<Logins>>(
        "  serve ID DIRECTORY DOOR PEER…\n  log-in USER MILLISECONDS\n  follow",
    );
    let client = || -> Result<_, StateError> {
        let config = ClientConfig::new("logins", std::env::var("QUORATE_CONNECT")?.split(','));
        Ok(connect::<Logins>(config.token("client"))?)
    };
    let arguments = Vec::from_iter(std::env::args().skip(1));
    match Vec::from_iter(arguments.iter().map(String::as_str))[..] {
        ["serve", id, directory, door, ref peers @ ..] => {
            let mut config = Config::cluster("logins", id.parse::<u64>()?, (1..).zip(peers));
            config.history = Some(Retention::new(Duration::from_secs(2 * 86_400), 1 << 30));
            let node = start_on_disk::<Sqlite<Logins>>(config, directory)?;
            serve(&node, Tcp::bind(door)?, Access::token("client").admin_token("admin"))?;
            node.ended()?;
        }
        ["log-in", user, ms] => println!("{}", client()?.log_in(user, ms.parse()?)??),
        ["follow"] => {
            let client = client()?;
            let mut ended = Follower::new(Cursor::default(), |after| Watching(&client).ended_sessions(after));
            loop {
                println!("{:?}", ended.recv()?);
            }
        }
        _ => return Err("see 'logins help'".into()),
    }
    Ok(())
}
