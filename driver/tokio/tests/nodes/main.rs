//! Tests of whole nodes on tokio. They share one program, because each program compiles the node again.

mod files;
mod handle;
mod store;
mod tls;
mod turmoil;
