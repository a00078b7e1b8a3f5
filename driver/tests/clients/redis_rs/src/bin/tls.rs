//! The redis-rs client program for `tls.py`. Connects over TLS, stores its standard input in a key, and prints
//! the value that it reads back.

use std::error::Error;
use std::{env, fs, io};

use redis::cluster::ClusterClientBuilder;
use redis::{Client, ClientTlsConfig, ConnectionLike, TlsCertificates, cmd};

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = env::args().collect();
    let [_, mode, url, ca, own @ ..] = &arguments[..] else { return Err("see tls.py".into()) };
    let client_tls = match own {
        [cert, key] => Some(ClientTlsConfig { client_cert: fs::read(cert)?, client_key: fs::read(key)? }),
        _ => None,
    };
    let certificates = TlsCertificates { client_tls, root_cert: Some(fs::read(ca)?) };
    let mut connection: Box<dyn ConnectionLike> = if mode == "cluster" {
        Box::new(ClusterClientBuilder::new([url.as_str()]).certs(certificates).build()?.get_connection()?)
    } else {
        Box::new(Client::build_with_tls(url.as_str(), certificates)?.get_connection()?)
    };
    cmd("SET").arg("key").arg(io::read_to_string(io::stdin())?).exec(&mut *connection)?;
    println!("{}", cmd("GET").arg("key").query::<String>(&mut *connection)?);
    Ok(())
}
