//! Tests of the dump readers, with RDB files from real servers, hand-written AOFs, and corrupted copies of
//! both.

use std::fs;
use std::path::Path;

use quorate::redis::resp::write;
use quorate::rng::Rng;

use super::*;

const NOW: Millis = 1_700_000_000_000;

const SERVERS: [&str; 4] = ["redis-6.2.rdb", "redis-7.0.rdb", "redis-8.8.rdb", "valkey-9.1.rdb"];

fn file(name: &str) -> Vec<u8> {
    fs::read(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/dumps").join(name)).unwrap()
}

/// Reads a dump and returns its keys as sorted JSON lines. An unsupported key appears as `name: kind`.
fn lines(bytes: &[u8]) -> Result<Vec<String>, String> {
    let (file, mut lines) = (tempfile::NamedTempFile::new().unwrap(), Vec::new());
    fs::write(&file, bytes).unwrap();
    let mut add = |entry: Entry<'_>| {
        let mut line = Vec::new();
        let out = &mut |bytes: &[u8]| line.extend_from_slice(bytes);
        match entry.value {
            Value::String(_) | Value::Stream(_) | Value::Library(_) => json::write(entry, out),
            Value::Collection(all) => {
                json::write(Entry { value: Value::Collection(&fuzz::sorted(all)), ..entry }, out)
            }
            Value::Other(kind) => {
                out(&[entry.key, b": ", kind.split(' ').next().unwrap().as_bytes()].concat())
            }
        }
        lines.push(String::from_utf8(line).unwrap().trim_end().to_owned());
    };
    Dump::open(file.path(), NOW)
        .and_then(|mut dump| dump.each(&mut add))
        .map_err(|error| error.to_string())?;
    lines.sort();
    Ok(lines)
}

fn aof(commands: &str) -> Vec<u8> {
    let mut file = Vec::new();
    commands.split("; ").for_each(|line| write::request(&mut file, &line.split(' ').collect::<Vec<_>>()));
    file
}

/// Replays `commands` as an AOF. Returns the resulting keys as JSON without quotation marks, or the error
/// message.
fn replayed(commands: &str) -> String {
    lines(&aof(commands)).map_or_else(|error| error, |lines| lines.join(" ").replace('"', ""))
}

#[test]
fn rdb_reader_loads_files_written_by_redis_and_valkey() {
    for name in SERVERS {
        let mut json = String::from_utf8(file("keys.json")).unwrap();
        if name < "redis-8" {
            json = [",4102444800001]", ",4102444700000]", ",9102444800000]"]
                .iter()
                .fold(json, |all, it| all.replace(it, "]"));
        }
        let mut expected = lines(json.as_bytes()).unwrap();
        let stream = lines(&file(name)).unwrap().into_iter().find(|line| line.starts_with(r#"{"key":"x","#));
        assert!(stream.as_ref().is_some_and(|line| line.contains(r#""entries":[[""#)), "{name}: {stream:?}");
        expected.extend(stream);
        if name == "redis-8.8.rdb" {
            expected.extend(["array: arrays".into(), "inserted: arrays".into()]);
        }
        expected.sort();
        assert_eq!(lines(&file(name)).unwrap(), expected, "{name}");
        assert_eq!(lines(&[file(name), aof("PING")].concat()).unwrap(), expected, "{name}");
    }
}

#[test]
fn rdb_reader_supports_the_encodings_of_older_servers() {
    for (record, expected) in [
        (&b"\x09\x01k\x0f\x02\x01a\x01\x02bxx\x01c\x02\x00de\xff"[..], r#""hash":[["a","b"],["c","de"]]"#),
        (b"\x0a\x01k\x0d\x0d\0\0\0\x0a\0\0\0\x01\0\0\xf8\xff", r#""list":["7"]"#),
        (b"\x03\x01k\x02\x01a\x031.5\x01b\xff", r#""zset":[["a",1.5],["b","-inf"]]"#),
        (b"\x16\x01k\x02\x09\x01a\x01b\0\x01c\x01d", r#""hash":[["a","b",9],["c","d"]]"#),
        (b"\xf3\x01meta\x02\x05\0\x01\x01k\x01\x01a\x02\x01e\0", r#""list":["a"]"#),
    ] {
        assert_eq!(
            lines(&[b"REDIS0004", record, b"\xff"].concat()),
            Ok(vec![format!(r#"{{"key":"k",{expected}}}"#)])
        );
    }
}

#[test]
fn malformed_rdb_collections_are_rejected_with_a_reason() {
    for (record, why) in [
        (&b"\x01\x01k\x81\xff\xff\xff\xff\xff\xff\xff\xff"[..], "a length is wrong"),
        (b"\x03\x01k\x01\x01a\xfd", "not a number"),
        (b"\x05\x01k\x01\x01a\0\0\0\0\0\0\xf8\x7f", "not a number"),
        (b"\x0b\x01k\x0a\x02\0\0\0\xff\xff\xff\xff\x01\0", "elements of a collection"),
        (b"\x0b\x01k\x08\0\0\0\0\0\0\0\0", "elements of a collection"),
        (b"\x10\x01k\x09\x09\0\0\0\x01\0\x01\x01\xff", "elements of a collection"),
        (b"\x14\x01k\x09\x09\0\0\0\x01\0\x01\x02\xff", "elements of a collection"),
        (b"\x12\x01k\x01\x03", "node has no type"),
    ] {
        let said = lines(&[b"REDIS0004", record, b"\xff"].concat()).unwrap_err();
        assert!(said.contains(why), "{said}");
    }
    assert!(lines(b"VALKEY080\x18\x01k").unwrap_err().contains("too new"), "type 24 is Redis's");
}

#[test]
fn aof_replay_yields_the_final_state_of_its_commands() {
    for (commands, expected) in [
        ("RPUSH l 2 1 3; RPOP l 1; SORT l STORE l", "{key:l,list:[1,2]}"),
        ("HSET h a 5; HGETDEL h FIELDS 1 a; HINCRBY h a 1", "{key:h,hash:[[a,1]]}"),
        ("RPUSH l a; LPOP l; INCR l", "{key:l,value:1}"),
        ("SADD s a; MOVE s 1; SWAPDB 1 2; SELECT 2; COPY s t DB 3; FLUSHDB", "{db:3,key:t,set:[a]}"),
        ("SELECT 17; SET k v; SWAPDB 0 1; SELECT 1; FLUSHDB", "{db:17,key:k,value:v}"),
        (
            "RPUSH l a; PEXPIREAT l 5; RPUSH l b; LMOVE l m LEFT LEFT",
            "{key:l,list:[b],expires_at_ms:5} {key:m,list:[a]}",
        ),
        (
            "HSET h a 1 b 2; HPEXPIREAT h 5 FIELDS 2 a b; HINCRBY h a 1; HPERSIST h FIELDS 1 a",
            "{key:h,hash:[[a,2]]}",
        ),
        (
            "HSET h a 1 b 2; HGETDEL h FIELDS 1 b; HPEXPIRE h 7 FIELDS 1 a",
            "{key:h,hash:[[a,1,1700000000007]]}",
        ),
        (
            "RPUSH k a; PEXPIREAT k 4102444800000; SET k v KEEPTTL",
            "{key:k,value:v,expires_at_ms:4102444800000}",
        ),
        (
            "ARSET k; PEXPIREAT k 4102444800000; ARSET k; SET k v KEEPTTL",
            "{key:k,value:v,expires_at_ms:4102444800000}",
        ),
        (
            "XADD x 1 f v; XDELEX x; XACKDEL x; XNACK x; ARSET a; RPUSH l a; SET l v",
            "a: arrays x: collections {key:l,value:v}",
        ),
        ("SELECT 1; ARSET a; ARDEL a; SELECT 0; SET a v; MOVE a 1", "{db:1,key:a,value:v}"),
    ] {
        assert_eq!(replayed(commands), expected, "{commands}");
    }
}

#[test]
fn stream_import_preserves_the_metadata_of_deleted_entries() {
    let commands = "XADD x 1 f v; XADD x 2 f w; XADD x 3 g v f v; XADD x 4 f v; XGROUP CREATE x g 4 ENTRIESREAD 4; \
        XCLAIM x g c 0 1 2 4 TIME 1600000000000 RETRYCOUNT 3 FORCE JUSTID; XGROUP CREATECONSUMER x g d; XDEL x 4; \
        XTRIM x MINID 2; XGROUP CREATE y g 0 MKSTREAM; XGROUP DESTROY y g";
    let expected = "{key:x,stream:{last_id:4-0,max_deleted_id:4-0,entries_added:4,entries:[[2-0,f,w],[3-0,g,v,f,v]],\
        groups:[{name:g,last_id:4-0,entries_read:4,consumers:[{name:c,pending:[[1-0,1600000000000,3],\
        [2-0,1600000000000,3],[4-0,1600000000000,3]]},{name:d,pending:[]}]}]}} \
        {key:y,stream:{last_id:0-0,max_deleted_id:0-0,entries_added:0,entries:[],groups:[]}}";
    assert_eq!(replayed(commands), expected);
    // The fuzz target rebuilds the stream with the commands that an import uses, and compares the result.
    fuzz::aof(&aof(commands));
    let (json, mut exported) = (lines(&aof(commands)).unwrap(), Vec::new());
    let out = &mut |bytes: &[u8]| exported.extend_from_slice(bytes);
    let mut writer = rdb::Writer::begin(None, out);
    json::read(&json.join("\n"), &mut |entry| writer.add(entry)).unwrap();
    writer.end();
    assert_eq!(lines(&exported), Ok(json));
}

#[test]
fn aof_import_skips_keys_that_depend_on_an_unsupported_command() {
    let commands =
        "ZADD z 1 a; GEORADIUS z 0 0 1 parsec STORE g; PEXPIREAT g 5; ZADD g 1 b; ZUNIONSTORE u 2 z g";
    assert_eq!(replayed(commands), "g: collections u: collections {key:z,zset:[[a,1.0]]}");
    assert_eq!(replayed("SADD s a b; SADD t c; SPOP s; SMOVE s t a"), "s: collections t: collections");
    assert_eq!(replayed("ARSET a; RPUSH l a; SORT l ALPHA GET * STORE l"), "a: arrays l: collections");
    assert!(replayed("BF.ADD k a").contains("BF.ADD, cannot be replayed"));
    assert!(replayed("SELECT 16; SET k v; MOVE k 1").contains("16 databases"));
}

#[test]
fn aof_restore_command_loads_its_payload_and_verifies_the_checksum() {
    // This payload is the output of DUMP on Valkey 9.1.
    let payload =
        b"\x16\x03\x01a\xc0\x01\x17\xdb\xcd\xb4\xa2\x01\0\0\x01b\xc0\x02\xff\xff\xff\xff\xff\xff\xff\xff\
        \x01q\x033.5`\x1f\xc0\xb4\xa2\x01\0\0P\0;V\x1a\xcf\xbb\xee\xf3\x83";
    let restored = |payload: &[u8]| {
        let mut file = aof("SADD k old; PEXPIREAT k 5");
        write::request(&mut file, &[&b"RESTORE"[..], b"k", b"9", payload, b"REPLACE"]);
        lines(&file)
    };
    let hash = r#"[["a","1",1798329719575],["b","2"],["q","3.5",1798328819552]]"#;
    assert_eq!(
        restored(payload),
        Ok(vec![format!(r#"{{"key":"k","hash":{hash},"expires_at_ms":1700000000009}}"#)])
    );
    assert!(restored(&[&payload[..payload.len() - 1], b"x"].concat()).unwrap_err().contains("checksum"));
}

#[test]
fn opening_a_redis_data_directory_suggests_its_appendonlydir() {
    let data = tempfile::tempdir().unwrap();
    let parts = data.path().join("appendonlydir");
    fs::create_dir(&parts).unwrap();
    for (name, bytes) in
        [("a.manifest", &b"file a seq 1 type i"[..]), ("._a.manifest", b""), ("a", &aof("PING"))]
    {
        fs::write(parts.join(name), bytes).unwrap();
    }
    assert!(Dump::open(&parts, NOW).is_ok());
    assert!(Dump::open(data.path(), NOW).is_err_and(|error| error.to_string().ends_with("/appendonlydir")));
}

/// Runs the fuzz targets on corrupted files. The RDB checksum is zeroed first, so that the files are not simply
/// rejected for a wrong checksum.
#[test]
fn dump_readers_never_panic_on_corrupted_files() {
    let mut rng = Rng::new(1);
    let mut damaged = |whole: &[u8]| {
        let mut bytes = whole.to_vec();
        for _ in 0..=rng.below(3) {
            let at = rng.below(bytes.len() as u64) as usize;
            bytes[at] = [rng.next_u64() as u8, bytes[at] ^ 1 << rng.below(8), 0, 0xff][rng.below(4) as usize];
        }
        bytes
    };
    for name in SERVERS {
        let mut whole = file(name);
        whole.last_chunk_mut::<8>().unwrap().fill(0);
        (0..600).for_each(|_| fuzz::rdb(&damaged(&whole)));
        whole.extend(aof("LMOVE list long LEFT RIGHT; SUNIONSTORE u set shorts; ZINCRBY zset 2 a; MOVE u 1"));
        (0..60).for_each(|_| fuzz::aof(&damaged(&whole)));
    }
    let json = file("keys.json");
    for _ in 0..600 {
        let read = json::read(&String::from_utf8_lossy(&damaged(&json)), &mut |_| {});
        assert!(read.err().is_none_or(|error| error.to_string().starts_with("line ")));
    }
}
