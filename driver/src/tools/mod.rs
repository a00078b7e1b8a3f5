//! What runs outside a node: clients, local clusters, and the recovery of a cluster from one disk.

pub(crate) mod backup_file;
pub mod blocking_client;
pub(crate) mod connector;
pub(crate) mod crawl;
pub mod fleet;
pub mod node_info;
pub(crate) mod past;
pub(crate) mod recovery;
pub(crate) mod server_error;
