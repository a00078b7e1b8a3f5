//! The `quorate` command.
//!
//! It allocates with mimalloc, which returns freed memory to the system. glibc's allocator keeps it. jemalloc takes a
//! tenth more, and its build needs `make`. `benches/allocators.py` compares them. The library imposes none.

use std::thread;
use std::time::Duration;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    // By itself mimalloc returns memory only while it is called, and then on the event loop. The command works without
    // this thread too.
    let _ = thread::Builder::new().name("allocator".into()).spawn(|| {
        loop {
            thread::sleep(Duration::from_secs(1));
            mimalloc::collect(true);
        }
    });
    quorate_driver::cli::run(std::env::args_os().skip(1)).into()
}
