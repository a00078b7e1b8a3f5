//! The redis-rs client program for `operations/test_users.py`. Logs in through the URL, `AUTH` or `HELLO`, and
//! prints the reply to `ACL WHOAMI`.

use std::env;
use std::error::Error;

use redis::{Client, cmd};

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = env::args().collect();
    let [_, way, url, user, password] = &arguments[..] else { return Err("see test_users.py".into()) };
    let mut connection = Client::open(url.as_str())?.get_connection()?;
    match way.as_str() {
        "auth" => cmd("AUTH").arg(user).arg(password).exec(&mut connection)?,
        "hello" => cmd("HELLO").arg(3).arg("AUTH").arg(user).arg(password).exec(&mut connection)?,
        _ => {}
    }
    println!("{}", cmd("ACL").arg("WHOAMI").query::<String>(&mut connection)?);
    Ok(())
}
