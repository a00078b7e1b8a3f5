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
//! | `past` | rebuilds an earlier state from a node's history |
//! | `salvage` | chooses the damaged directories from which `quorate-files` rebuilds a state |

pub mod blocking_client;
pub(crate) mod connector;
pub(crate) mod crawl;
pub mod fleet;
pub mod node_info;
pub(crate) mod past;
pub(crate) mod salvage;
pub(crate) mod server_error;
