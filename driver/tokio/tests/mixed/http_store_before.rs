//! The program `http_store` at the feature level before `Delete`, from which `test_http_store.py` upgrades.

#[allow(dead_code)]
#[path = "http_store.rs"]
mod http_store;

const LEVEL: u64 = 0;

fn main() {
    http_store::main();
}
