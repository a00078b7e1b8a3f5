//! The `quorate` command.
//!
//! It allocates with mimalloc, which returns freed memory to the system. glibc's allocator keeps it. jemalloc takes a
//! tenth more, and its build needs `make`. `benches/allocators.py` compares them. The library imposes none.

use std::thread;
use std::time::Duration;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// How long freed memory stays with the process at most. A busy node needs it again at its next snapshot, and pays a page
/// fault for each page that it has returned.
const KEEP_FREED: Duration = Duration::from_secs(10);

/// How many pages of a size class a thread takes back when it frees in them. Now and then mimalloc walks all blocks that
/// other threads have freed in a thread's pages. Without a bound that stops the event loop for longer than an election
/// timeout after a `FLUSHALL` of 1,800,000 keys.
const MAX_RECLAIMED_PAGES: u8 = 128;

/// mimalloc has switched huge pages off for the whole process, but long writes are faster if the log's buffer has one.
/// Where the system gives them only on request, the heap gets none anyway.
#[cfg(target_os = "linux")]
fn allow_requested_huge_pages() {
    let mode = std::fs::read_to_string("/sys/kernel/mm/transparent_hugepage/enabled");
    if mode.is_ok_and(|it| it.contains("[madvise]")) {
        // The buffer works with small pages too.
        let _ = rustix::thread::disable_transparent_huge_pages(false);
    }
}

fn main() -> std::process::ExitCode {
    #[cfg(target_os = "linux")]
    allow_requested_huge_pages();
    mimalloc::option_set(mimalloc::sys::mi_option_page_max_reclaim, MAX_RECLAIMED_PAGES.into());
    // By itself mimalloc returns memory only while it is called, and then on the event loop. With this delay the thread
    // comes first. The command works without it too.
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
