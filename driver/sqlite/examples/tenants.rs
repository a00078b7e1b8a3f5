//! A SQLite for each tenant and one shared cache, on hosts of groups. `tenants help` lists the commands.

use quorate::{Kv, KvCalls};
use quorate_mio::groups::{self, GroupAccess, Kinds};
use quorate_mio::{ClientConfig, Config, StateError, Tcp, connect};
use quorate_sqlite::{Error, Read, Sqlite, Write, calls};

struct Notes;

#[calls(migrations = "examples/tenants")]
impl Notes {
    fn add(tx: &Write<'_>, text: &str) -> Result<i64, Error> {
        tx.query_row("INSERT INTO notes (text) VALUES (?) RETURNING id", [text], |row| row.get(0))
    }

    fn all(tx: &Read<'_>) -> Result<Vec<String>, Error> {
        tx.query_rows("SELECT text FROM notes ORDER BY id", [], |row| row.get(0))
    }
}

fn main() -> Result<(), StateError> {
    let kinds = Kinds::new().database::<Sqlite<Notes>>("notes").model::<Kv>("cache");
    quorate_cli::mount_groups(&kinds, "  serve ID DIRECTORY DOOR PEER…\n  add TENANT TEXT\n  list TENANT");
    let group = |name: &str| -> Result<_, StateError> {
        Ok(ClientConfig::new("tenants", std::env::var("QUORATE_CONNECT")?.split(','))
            .token("client")
            .group(name))
    };
    let arguments = Vec::from_iter(std::env::args().skip(1));
    match Vec::from_iter(arguments.iter().map(String::as_str))[..] {
        ["serve", id, directory, door, ref peers @ ..] => {
            let config = Config::cluster("tenants", id.parse::<u64>()?, (1..).zip(peers));
            let host = groups::start(config, directory, kinds)?;
            groups::serve(&host, Tcp::bind(door)?, GroupAccess::token("client").admin_token("admin"))?;
            let handle = host.clone();
            ctrlc::set_handler(move || _ = handle.shutdown())?;
            host.ended()?;
        }
        ["add", tenant, text] => {
            println!("{}", connect::<Notes>(group(tenant)?)?.add(text)??);
            // No order spans two groups, so a crash here leaves the cache behind.
            connect::<Kv>(group("latest")?)?.put(tenant, text)?;
        }
        ["list", tenant] => println!("{}", connect::<Notes>(group(tenant)?)?.all()??.join("\n")),
        _ => return Err("see 'tenants help'".into()),
    }
    Ok(())
}
