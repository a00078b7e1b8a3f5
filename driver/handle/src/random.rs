//! Random numbers from the operating system, for disk ids, seeds and session nonces.

use std::io;

pub(crate) fn random() -> io::Result<u128> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes)?;
    Ok(u128::from_le_bytes(bytes))
}
