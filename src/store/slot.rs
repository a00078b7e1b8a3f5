//! The hash slots of Redis Cluster: CRC16 of the key, or of its hash tag, modulo 16,384.

/// The number of hash slots in a Redis Cluster.
pub(crate) const SLOTS: u16 = 16384;

/// Lookup tables for computing CRC16/XMODEM (polynomial 0x1021, not reflected, initial value 0) eight bytes at
/// a time.
///
/// The low 16 bits of `TABLES[n][b]` are the CRC of the byte `b` followed by `n` zero bytes. Bit `16 + n` is
/// set if `b` is `{`, so the same pass also detects whether a key may have a hash tag.
static TABLES: [[u32; 256]; 8] = {
    let (mut tables, mut byte) = ([[0; 256]; 8], 0);
    while byte < 256 {
        let (mut crc, mut bit) = ((byte as u16) << 8, 0);
        while bit < 64 {
            crc = if crc & 0x8000 != 0 { (crc << 1) ^ 0x1021 } else { crc << 1 };
            tables[bit / 8][byte] = crc as u32 | ((byte as u8 == b'{') as u32) << (16 + bit / 8);
            bit += 1;
        }
        byte += 1;
    }
    tables
};

/// Returns the CRC16 of `bytes`, and whether they contain a `{`.
///
/// Processes eight bytes per iteration, because the store computes the slot of every key that it touches.
#[inline(always)]
fn scan(bytes: &[u8]) -> (u16, bool) {
    let of = |zeros: usize, byte: u8| TABLES[zeros][usize::from(byte)];
    let ((words, rest), mut crc, mut braces) = (bytes.as_chunks::<8>(), 0, 0);
    for word in words {
        let own = (0..8).fold(0, |sum, at| sum ^ of(7 - at, word[at]));
        (crc, braces) = (own ^ of(7, (crc >> 8) as u8) ^ of(6, crc as u8), braces | own);
    }
    for &byte in rest {
        (crc, braces) = ((crc << 8) ^ of(0, (crc >> 8) as u8 ^ byte), braces | of(0, byte));
    }
    (crc as u16, braces >> 16 != 0)
}

#[inline(never)]
fn crc16(bytes: &[u8]) -> u16 {
    scan(bytes).0
}

/// Returns the hash slot of `key`. If the key has a hash tag (non-empty text between the first `{` and the next
/// `}`), only the tag is hashed.
#[inline]
pub fn of_key(key: &[u8]) -> u16 {
    let (whole, has_brace) = scan(key);
    (if has_brace { hash_tag(key).map_or(whole, crc16) } else { whole }) % SLOTS
}

/// Returns the hash slot shared by all keys that begin with `start`, or `None` if `start` does not contain a
/// complete hash tag.
pub(crate) fn of_tag(start: &[u8]) -> Option<u16> {
    hash_tag(start).map(|tag| crc16(tag) % SLOTS)
}

fn hash_tag(key: &[u8]) -> Option<&[u8]> {
    let open = key.iter().position(|&b| b == b'{')?;
    let tag = key.get(open + 1..)?;
    let close = tag.iter().position(|&b| b == b'}')?;
    tag.get(..close).filter(|tag| !tag.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hash_slots_match_redis_cluster() {
        assert_eq!(crc16(b"123456789"), 0x31c3);
        for (key, slot) in [
            (&b"foo"[..], 12182),
            (b"{foo}a", 12182),
            (b"x{foo}", 12182),
            (b"foo{}{bar}", 8363),
            (b"", 0),
            (b"{foo", of_key(b"{foo")),
        ] {
            assert_eq!(of_key(key), slot, "{}", key.escape_ascii());
        }
        assert_ne!(of_key(b"{foo"), 12182);
    }

    #[test]
    fn hash_tag_is_found_at_any_offset_in_the_key() {
        for at in 0..20 {
            assert_eq!(of_key(&[&b"x".repeat(at)[..], b"{123456789}{{"].concat()), 0x31c3);
        }
    }
}
