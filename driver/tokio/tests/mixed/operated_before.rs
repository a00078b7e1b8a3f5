//! The program `operated` at a lower feature level, from which `test_operators.py` upgrades.

#[allow(dead_code)]
#[path = "operated.rs"]
mod operated;

const LEVEL: u64 = 0;

fn main() {
    operated::main();
}
