//! Lets the random tests be quick at a desk, and thorough in CI, which sets the variable `THOROUGH_TESTS`.

/// Returns whether the tests run their longer series, and the planted bugs that show what a slow test can find.
pub fn is_thorough() -> bool {
    std::env::var_os("THOROUGH_TESTS").is_some()
}

/// Returns the number of seeds of a series. `QUORATE_SEEDS` overrides both numbers.
pub fn seed_count(quick: u64, thorough: u64) -> u64 {
    match std::env::var("QUORATE_SEEDS") {
        Ok(text) => text.parse().expect("QUORATE_SEEDS is a number"),
        Err(_) if is_thorough() => thorough,
        Err(_) => quick,
    }
}
