//! Tests of records: their two layouts, copy-on-write, and their digests.

use alloc::vec::Vec;

use super::*;

fn new(meta: Meta, tag: u8, key: &[u8], payload: &[u8]) -> Record {
    Record::new(Draft { meta, tag, key, payload })
}

fn meta(version: u64) -> Meta {
    Meta { version, deadline: version * 10 }
}

#[test]
fn record_handle_takes_16_bytes() {
    assert_eq!(size_of::<Record>(), 16);
}

#[test]
fn record_round_trips_keys_and_values_of_any_length() {
    for (key, value) in [(0, 0), (0, 5), (5, 0), (16, 100), (300, 1), (10, 5000), (MAX_KEY, MAX_VALUE)] {
        let (key, value) = (vec![b'k'; key], vec![b'v'; value]);
        let record = new(meta(7), 0, &key, &value);
        assert_eq!(
            (record.as_ref().key(), record.as_ref().payload(), record.as_ref().meta()),
            (&key[..], &value[..], meta(7))
        );
        let again = Record::from_bytes(&record.encoded()).unwrap();
        assert_eq!(again.encoded(), record.encoded());
    }
}

#[test]
fn from_bytes_rejects_truncated_records_and_oversized_keys() {
    let good = new(meta(1), 0, b"key", b"").encoded();
    assert!(Record::from_bytes(&good).is_some());
    assert!(Record::from_bytes(&good[..good.len() - 1]).is_none());
    assert!(Record::from_bytes(&good[..HEADER - 1]).is_none());
    assert!(Record::from_bytes(&[]).is_none());
    let long_key = new(meta(1), 0, &vec![0; MAX_KEY + 1], b"");
    assert!(Record::from_bytes(&long_key.encoded()).is_none());
}

#[test]
fn a_shared_record_is_never_changed_in_place() {
    for len in [10, 5000] {
        let mut record = new(meta(1), 0, b"k", &vec![b'a'; len]);
        let shared = record.clone();
        record.set_payload(meta(2), &vec![b'b'; len]);
        record.append(meta(3), b"c");
        assert_eq!((shared.as_ref().payload(), shared.as_ref().meta()), (&vec![b'a'; len][..], meta(1)));
        assert_eq!((record.as_ref().payload().len(), record.as_ref().meta()), (len + 1, meta(3)));
    }
}

#[test]
fn value_of_the_same_length_is_overwritten_in_place() {
    for len in [1, 10, 5000] {
        let mut record = new(meta(1), 0, b"k", &vec![b'a'; len]);
        let place = record.as_ref().key().as_ptr();
        record.set_payload(meta(2), &vec![b'b'; len]);
        assert_eq!(record.as_ref().key().as_ptr(), place);
        assert_eq!((record.as_ref().key(), record.as_ref().meta()), (&b"k"[..], meta(2)));
    }
}

#[test]
fn repeated_appends_rarely_reallocate_the_record() {
    let mut record = new(meta(1), 0, b"k", b"");
    let mut moved = 0;
    for i in 0..100_000_u32 {
        let place = record.as_ref().key().as_ptr();
        record.append(meta(1), &i.to_le_bytes());
        moved += usize::from(i > 100 && place != record.as_ref().key().as_ptr());
    }
    assert_eq!(record.as_ref().payload_len(), 400_000);
    assert!(moved < 50, "{moved}");
}

#[test]
fn changing_a_record_invalidates_its_cached_digest() {
    let changes: [fn(&mut Record); 4] = [
        |record| record.set_payload(meta(2), &vec![b'b'; 5000]),
        |record| record.set_meta(meta(2)),
        |record| record.append(meta(2), b"tail"),
        |record| record.patch(meta(2), 9, b"part"),
    ];
    for change in changes {
        let mut record = new(meta(1), 0, b"k", &vec![b'a'; 5000]);
        assert_eq!(record.as_ref().cached_digest(), None);
        record.cache_digest(7);
        let shared = record.clone();
        change(&mut record);
        assert_eq!((record.as_ref().cached_digest(), shared.as_ref().cached_digest()), (None, Some(7)));
        drop(shared);
        record.cache_digest(8);
        change(&mut record);
        assert_eq!(record.as_ref().cached_digest(), None);
    }
    let mut short = new(meta(1), 0, b"k", b"v");
    short.cache_digest(7);
    assert_eq!(short.as_ref().cached_digest(), None, "it costs less to compute than to keep");
}

#[test]
fn incremental_digest_after_append_equals_the_full_digest() {
    for len in [0, 1, 4000, 4075, 4076, 4096, 10_000, 12_267] {
        let mut record = new(meta(1), 0, b"k", &vec![b'a'; len]);
        let (whole, from) = (record.as_ref().block_digest(5, 6, ALL), record.as_ref().len());
        let before = record.as_ref().block_digest(5, 6, from..usize::MAX);
        record.append(meta(2), b"tail");
        let after =
            whole.wrapping_sub(before).wrapping_add(record.as_ref().block_digest(5, 6, from..usize::MAX));
        assert_eq!(after, record.as_ref().block_digest(5, 6, ALL), "{len}");
        assert_ne!(after, whole);
    }
}

#[test]
fn short_and_long_record_layouts_have_the_same_digest() {
    for key in [0, 16, DIGEST_BLOCK - HEADER - 1, DIGEST_BLOCK - HEADER, 1_500, 5_000] {
        for value in [0, 1, 156, 157, 1_024, 5_000] {
            let bytes = |len| (0..len).map(|i| (i % 251) as u8).collect::<Vec<_>>();
            let whole = new(meta(1), 0, &bytes(key), &bytes(value)).encoded();
            let long =
                Record::long(Draft { meta: meta(1), tag: 0, key: &bytes(key), payload: &bytes(value) }, 0);
            assert_eq!(
                long.as_ref().block_digest(5, 6, ALL),
                Record::from_bytes(&whole).unwrap().as_ref().block_digest(5, 6, ALL),
                "{key} {value}"
            );
        }
    }
}

#[test]
fn zero_copy_get_reply_is_unaffected_by_later_writes() {
    let changes: [fn(&mut Record); 4] = [
        |record| record.set_payload(meta(2), &[b'b'; 9_999]),
        |record| record.append(meta(2), b"a fifth digit"),
        |record| record.patch(meta(2), 9, b"part"),
        |record| record.patch(meta(2), 100_000, b"part"),
    ];
    let bulk = |value: &[u8]| [format!("${}\r\n", value.len()).as_bytes(), value, b"\r\n"].concat();
    for change in changes {
        let mut record = new(meta(1), 0, b"k", &[b'a'; 9_999]);
        let before = record.as_ref().shared_reply().unwrap();
        assert_eq!(before[7..].as_ptr(), record.as_ref().payload().as_ptr());
        change(&mut record);
        assert_eq!(before, bulk(&[b'a'; 9_999]));
        assert_eq!(record.as_ref().shared_reply().unwrap(), bulk(record.as_ref().payload()));
    }
}

#[test]
fn record_keeps_versions_and_types_that_do_not_fit_the_short_layout() {
    for (version, tag) in [((1 << 48) - 1, 7), (1 << 48, 0), (u64::MAX, 0), (1, 8), (1, 0xff)] {
        for deadline in [0, 1, u64::MAX] {
            let wanted = Meta { version, deadline };
            let mut changed = new(meta(1), tag, b"key", b"value");
            changed.set_meta(wanted);
            for record in [new(wanted, tag, b"key", b"value"), changed] {
                let expected: Vec<u8> = [&header(wanted, tag, 3)[..], b"keyvalue"].concat();
                assert_eq!(record.encoded(), expected);
                assert_eq!((record.as_ref().meta(), record.as_ref().tag()), (wanted, tag));
            }
        }
    }
}
