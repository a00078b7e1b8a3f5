//! What `test_secret.py` needs of a node beyond loopback. Releases without secrets are built without this module.
//!
//! The variables `SECRET`, `FORMER_SECRET` and `INSECURE` set the credential. With `DOOR` and the directory `PEMS`, the node
//! serves clients. The further lines of the input are `found`, `upgrade`, `health` and `remote NUMBER`.

use std::env::var;
use std::error::Error;

use quorate_handle::driver::Driver;
use quorate_tokio::{Access, ClientConfig, Config, Tls, Typed};

use super::Numbers;

const TOKEN: &str = "the token of the shop";

pub fn configure(mut config: Config) -> Config {
    // The test may run in a container, whose own layer is no disk.
    config = config.may_lose_data();
    if let Ok(secret) = var("SECRET") {
        config = config.secret(secret);
    }
    if let Ok(secret) = var("FORMER_SECRET") {
        config = config.former_secret(secret);
    }
    if var("INSECURE").is_ok() { config.insecure() } else { config }
}

/// Opens the door of a node on mio, if there is to be one.
pub fn serve(node: &dyn std::any::Any) -> Result<(), Box<dyn Error>> {
    let node = node.downcast_ref::<quorate_mio::AsyncHandle<Typed<Numbers>>>();
    let (Some(node), Ok(address), Ok(pems)) = (node, var("DOOR"), var("PEMS")) else { return Ok(()) };
    let tls = Tls::from_pem_files(
        format!("{pems}/ca.crt"),
        format!("{pems}/door.crt"),
        format!("{pems}/door.key"),
    )?;
    let port = quorate_mio::Tcp::bind(address)?.with_tls(tls);
    Ok(quorate_mio::serve(&node.clone().into(), port, Access::token(TOKEN))?)
}

/// Carries out `line`, and prints its result. Returns `false` if the line is of another kind.
pub async fn obey<D: Driver>(node: &quorate_handle::Handle<Typed<Numbers>, D>, line: &str) -> bool {
    let result = match line.split_once(' ').unwrap_or((line, "")) {
        ("found", _) => format!("{:?}", node.found().await),
        ("upgrade", _) => format!("{:?}", node.upgrade().await),
        ("health", _) => node.health().await.map_or_else(|error| error.to_string(), |it| it.to_string()),
        ("remote", number) => format!("{:?}", write_remotely(number).await.map_err(|it| it.to_string())),
        _ => return false,
    };
    println!("said {}", serde_json::Value::from(result));
    true
}

async fn write_remotely(number: &str) -> Result<(), Box<dyn Error + Send + Sync>> {
    let config =
        ClientConfig::new("shop", [var("REMOTE")?]).token(TOKEN).trusting(var("PEMS")? + "/ca.crt")?;
    quorate_tokio::connect::<Numbers>(config)?.write(number.parse()?).await?;
    Ok(())
}
