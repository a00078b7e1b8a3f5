//! Lets the random tests be quick as a rule, and thorough in `.ci/release`, which sets the variable `THOROUGH_TESTS`.

/// Returns whether the tests run their longer series, and the planted bugs that show what a slow test can find.
pub fn is_thorough() -> bool {
    std::env::var_os("THOROUGH_TESTS").is_some()
}

/// Runs `test` only in a thorough run. It is for searches for planted bugs, and for cases that cannot be made small.
pub fn when_thorough(test: impl FnOnce()) {
    if is_thorough() {
        test();
    } else {
        std::println!("skipped: this test takes seconds, and runs only with THOROUGH_TESTS=1");
    }
}

/// Returns the number of seeds of a series. `QUORATE_SEEDS` overrides both numbers.
pub fn seed_count(quick: u64, thorough: u64) -> u64 {
    match std::env::var("QUORATE_SEEDS") {
        Ok(text) => text.parse().expect("QUORATE_SEEDS is a number"),
        Err(_) if is_thorough() => thorough,
        Err(_) => quick,
    }
}
