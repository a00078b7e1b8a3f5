//! Remote clients against nodes that are real processes, two on mio and one on tokio.
//!
//! ```text
//! remote_processes kills COUNT    clients append over TLS while their nodes are killed
//! remote_processes strangers      bad requests, and 1,000 clients that never read; needs Linux
//! ```

mod kills;
mod nodes;
mod strangers;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

fn main() -> Result<()> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    match Vec::from_iter(arguments.iter().map(String::as_str))[..] {
        ["kills", count] => kills::run(count.parse()?),
        ["strangers"] => strangers::run(),
        ["node", id, root, ref addresses @ ..] => nodes::serve(id.parse()?, root.as_ref(), addresses),
        _ => Err("usage: remote_processes kills COUNT | strangers".into()),
    }
}
