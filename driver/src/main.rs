//! The entry point of the `quorate` command: configures the allocator and runs the command line.
//!
//! The binary uses mimalloc, because it returns freed memory to the operating system. glibc's allocator keeps
//! freed memory, and jemalloc uses about 10 % more memory and needs `make` to build. `benches/allocators.py`
//! compares the three. The library does not choose an allocator for its users.
//!
//! The program returns freed memory every 10 s, and at once when a node is near its limit. A program that
//! embeds a server can do the same with `await_memory_shortage`.

use std::thread;
use std::time::Duration;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The longest time that the process keeps freed memory before it returns the memory to the operating system. A
/// busy node needs the memory again for its next snapshot, and every page that was returned then costs a page
/// fault.
const KEEP_FREED: Duration = Duration::from_secs(10);

/// The maximum number of pages per size class that a thread reclaims when it frees blocks in them.
///
/// mimalloc periodically walks all blocks that other threads have freed in a thread's pages. Without this
/// limit, that walk stalls the event loop for longer than an election timeout after a `FLUSHALL` of 1,800,000
/// keys. A thread that has loaded the state also keeps its pages while it sleeps, and no other thread can reuse them.
const MAX_RECLAIMED_PAGES: u8 = 8;

/// Re-enables transparent huge pages if the system is in `madvise` mode.
///
/// mimalloc disables huge pages for the whole process, but large writes are faster if the log's write buffer is
/// in a huge page. In `madvise` mode only memory that asks for huge pages gets them, so the heap is not
/// affected.
#[cfg(target_os = "linux")]
fn allow_requested_huge_pages() {
    let mode = std::fs::read_to_string("/sys/kernel/mm/transparent_hugepage/enabled");
    if mode.is_ok_and(|it| it.contains("[madvise]")) {
        // Ignore a failure: the log's write buffer also works with normal pages.
        let _ = rustix::thread::disable_transparent_huge_pages(false);
    }
}

fn main() -> std::process::ExitCode {
    #[cfg(target_os = "linux")]
    allow_requested_huge_pages();
    mimalloc::option_set(mimalloc::sys::mi_option_page_max_reclaim, MAX_RECLAIMED_PAGES.into());
    // On its own, mimalloc returns memory to the system only during an allocator call, which would do that work
    // on the event loop. The purge delay lets the `allocator` thread return the memory first. The thread is
    // only an optimization, so a failure to spawn it is ignored.
    mimalloc::option_set(mimalloc::sys::mi_option_purge_delay, KEEP_FREED.as_millis() as _);
    let _ = thread::Builder::new().name("allocator".into()).spawn(|| {
        loop {
            quorate_driver::await_memory_shortage(KEEP_FREED);
            mimalloc::collect(true);
            thread::sleep(Duration::from_millis(10));
        }
    });
    quorate_driver::cli::run(std::env::args_os().skip(1)).into()
}
