//! The `quorate` command.
//!
//! It uses the system's allocator. mimalloc and jemalloc gain 14 and 21 % for pipelined writes, but lose 4 % for
//! single ones, and mimalloc takes a tenth more memory.

fn main() -> std::process::ExitCode {
    quorate_driver::cli::run(std::env::args_os().skip(1)).into()
}
