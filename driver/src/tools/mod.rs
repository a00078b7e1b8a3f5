//! Code that runs outside a node, for the command line and the tests: clients, local clusters, and disaster
//! recovery.
//!
//! | file | purpose |
//! | --- | --- |
//! | `blocking_client` | blocking clients for one node and for a whole cluster |
//! | `connector` | opens connections, with TLS and login |
//! | `server_error` | wraps a server's error reply in an `io::Error` |
//! | `node_info` | parses a node's `INFO quorate` |
//! | `crawl` | discovers and queries all members of a cluster concurrently |
//! | `fleet` | runs a local cluster as child processes |
//! | `backup_file` | verifies and loads a backup or snapshot file |
//! | `past` | rebuilds an earlier state from a node's history |
//! | `recovery` | creates a new cluster from one node's disk or from a backup |
//! | `salvage` | rebuilds one state from several damaged data directories |

pub(crate) mod backup_file;
pub mod blocking_client;
pub(crate) mod connector;
pub(crate) mod crawl;
pub mod fleet;
pub mod node_info;
pub(crate) mod past;
pub(crate) mod recovery;
pub(crate) mod salvage;
pub(crate) mod server_error;
