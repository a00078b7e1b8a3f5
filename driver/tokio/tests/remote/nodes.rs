//! The state, and the processes of its three nodes.

use std::fs::{self, File};
use std::io;
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use quorate_tokio::{Access, ClientConfig, Config, Tls, calls};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

use crate::Result;

pub const TOKEN: &str = "correct-horse";

#[derive(Default, Clone, Serialize, Deserialize)]
pub struct Numbers(Vec<u64>);

#[calls]
impl Numbers {
    fn append(&mut self, number: u64) -> usize {
        self.0.push(number);
        self.0.len()
    }

    fn count(&self) -> usize {
        self.0.len()
    }

    fn all(&self) -> Vec<u64> {
        self.0.clone()
    }

    fn filler(&self, len: usize) -> String {
        "f".repeat(len)
    }
}

/// Runs a node until its input ends. `addresses` are three for peers, and then three for clients.
pub fn serve(id: u64, root: &Path, addresses: &[&str]) -> Result<()> {
    tracing_subscriber::fmt().with_ansi(false).with_writer(io::stderr).init();
    let [authority, certificate, key] = ["ca", "cert", "key"].map(|it| root.join(it));
    let tls = authority.exists().then(|| Tls::from_pem_files(authority, certificate, key)).transpose()?;
    let mut config = Config::cluster("numbers", id, (1..).zip(&addresses[..3]));
    config.node.segment_bytes = 1 << 20;
    config.node.snapshot_log_bytes = Some(1 << 20);
    let config = tls.clone().into_iter().fold(config, Config::tls);
    let (directory, door, access) =
        (root.join(id.to_string()), addresses[id as usize + 2], Access::token(TOKEN));
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let (_on_mio, _on_tokio);
    if id < 3 {
        _on_mio = quorate_mio::start::<Numbers>(config, directory)?;
        let tcp = tls.into_iter().fold(quorate_mio::Tcp::bind(door)?, quorate_mio::Tcp::with_tls);
        quorate_mio::serve(&_on_mio, tcp, access)?;
    } else {
        _on_tokio = runtime.block_on(quorate_tokio::start::<Numbers>(config, directory))?;
        let (tcp, _entered) = (runtime.block_on(quorate_tokio::Tcp::bind(door))?, runtime.enter());
        match tls {
            Some(tls) => quorate_tokio::serve(&_on_tokio, tcp.with_tls(tls), access)?,
            None => quorate_tokio::serve(&_on_tokio, tcp, access)?,
        }
    }
    io::stdin().lines().for_each(drop);
    std::process::exit(0)
}

pub struct Nodes {
    pub processes: Vec<Child>,
    addresses: Vec<String>,
    pub root: TempDir,
}

impl Nodes {
    pub fn start(has_tls: bool) -> Result<Self> {
        let root = TempDir::new()?;
        if has_tls {
            write_certificates(root.path())?;
        }
        // These ports are below the ephemeral ones, which a client could take while their node is down.
        let first = 10_000 + std::process::id() % 2_000 * 10;
        let free =
            (first..).map(|port| format!("127.0.0.1:{port}")).filter(|it| TcpListener::bind(it).is_ok());
        let mut nodes = Self { processes: Vec::new(), addresses: free.take(6).collect(), root };
        for at in 0..3 {
            nodes.processes.push(nodes.spawn(at)?);
        }
        Ok(nodes)
    }

    pub fn spawn(&self, at: usize) -> Result<Child> {
        let log = File::options().create(true).append(true).open(self.root.path().join("log"))?;
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["node", &(at + 1).to_string()]).arg(self.root.path()).args(&self.addresses);
        Ok(command.stdin(Stdio::piped()).stderr(log).spawn()?)
    }

    pub fn kill(&mut self, at: usize) -> io::Result<()> {
        self.processes[at].kill()?;
        self.processes[at].wait().map(drop)
    }

    pub fn door(&self, at: usize) -> &str {
        &self.addresses[3 + at % 3]
    }

    /// Returns the settings of a client that uses the doors at these positions.
    pub fn client(&self, doors: impl IntoIterator<Item = usize>) -> Result<ClientConfig> {
        let config = ClientConfig::new("numbers", doors.into_iter().map(|at| self.door(at))).token(TOKEN);
        let authority = self.root.path().join("ca");
        Ok(if authority.exists() { config.trusting(authority)? } else { config })
    }

    pub fn log(&self) -> io::Result<String> {
        fs::read_to_string(self.root.path().join("log"))
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        (0..self.processes.len()).for_each(|at| drop(self.kill(at)));
    }
}

fn write_certificates(root: &Path) -> Result<()> {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name.push(rcgen::DnType::CommonName, "authority");
    let (authority, key) =
        (CertifiedIssuer::self_signed(params, KeyPair::generate()?)?, KeyPair::generate()?);
    fs::write(root.join("ca"), authority.pem())?;
    fs::write(
        root.join("cert"),
        CertificateParams::new(["127.0.0.1".into()])?.signed_by(&key, &authority)?.pem(),
    )?;
    Ok(fs::write(root.join("key"), key.serialize_pem())?)
}
