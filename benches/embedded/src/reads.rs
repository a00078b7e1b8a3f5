//! Compares local reads from two threads with those of a plain `RwLock`, among 10,000 keys. Then compares the writes of 64
//! callers beside a ceaseless reader with those beside a thread that is as busy with a map of its own.
//!
//! A closure only looks at its value. A query owns its key and clones its value, and so does its `RwLock`.

use std::hint::black_box;
use std::sync::RwLock;
use std::thread;
use std::time::{Duration, Instant};

use quorate_mio::Freshness;
use tokio::runtime::Runtime;

use crate::Result;
use crate::map::{Map, fill, key, overwrite, random};
use crate::nodes::{Spawn, with_leader};

const KEYS: u64 = 10_000;
const ROUNDS: usize = 7;
const RECENT: Freshness = Freshness::MaxAge(Duration::from_secs(1));

/// Runs `read` on some `threads` for a second, and returns the reads of all.
fn rate(runtime: &Runtime, threads: u64, read: impl AsyncFn(&str) -> Option<usize> + Sync) -> f64 {
    let (keys, began) = (Vec::from_iter((0..KEYS).map(key)), Instant::now());
    let run = async |mut seed: u64| {
        let mut count = 0;
        while began.elapsed().as_secs() < 1 {
            for _ in 0..1_000 {
                assert_eq!(black_box(read(&keys[random(&mut seed, KEYS) as usize]).await), Some(100));
            }
            count += 1_000;
        }
        count
    };
    let count: u32 = thread::scope(|scope| {
        let run = &run;
        let all = Vec::from_iter((0..threads).map(|seed| scope.spawn(move || runtime.block_on(run(seed)))));
        all.into_iter().map(|it| it.join().expect("each read finds its value")).sum()
    });
    f64::from(count) / began.elapsed().as_secs_f64()
}

fn report(what: &str, mut ratios: Vec<f64>) {
    ratios.sort_by(f64::total_cmp);
    println!("{what}: {:.2} ({:.2}–{:.2})", ratios[ROUNDS / 2], ratios[0], ratios[ROUNDS - 1]);
}

pub fn run<D: Spawn>(runtime: &Runtime) -> Result<()> {
    with_leader::<Map, D>(runtime, |leader| {
        fill(runtime, leader, KEYS, false)?;
        let (reader, lock) =
            (leader.reader(), RwLock::new(runtime.block_on(leader.inspect(|it| Map::clone(it)))?));
        let locked = async |key: &str| lock.read().ok()?.plain.get(key).map(String::len);
        let cloned = async |key: &str| {
            let key = black_box(String::from(key));
            Some(black_box(lock.read().ok()?.plain.get(&key).cloned())?.len())
        };
        let by_closure = async |freshness, key: &str| {
            reader.read_local_with(freshness, |map| map.plain.get(key).map(String::len)).await.ok()?
        };
        let by_query =
            async |key: &str| Some(reader.read_local(key.into(), Freshness::Any).await.ok()??.len());

        let mut ratios = <[Vec<f64>; 4]>::default();
        for _ in 0..ROUNDS {
            let base = rate(runtime, 2, locked);
            ratios[0].push(rate(runtime, 2, async |key| by_closure(Freshness::Any, key).await) / base);
            ratios[1].push(rate(runtime, 2, async |key| by_closure(RECENT, key).await) / base);
            ratios[2].push(rate(runtime, 2, by_query) / rate(runtime, 2, cloned));
        }
        for _ in 0..ROUNDS {
            let writes = |read: &dyn Fn() -> f64| {
                let read = || {
                    read();
                    Ok(())
                };
                overwrite(runtime, leader, (64, KEYS), read).map(|it| it.0)
            };
            let base = writes(&|| rate(runtime, 1, locked))?;
            ratios[3].push(
                writes(&|| rate(runtime, 1, async |key| by_closure(Freshness::Any, key).await))? / base,
            );
        }
        let names = [
            "closures ÷ RwLock",
            "closures with a greatest age ÷ RwLock",
            "queries ÷ RwLock",
            "writes beside a reader ÷ beside a busy thread",
        ];
        names.into_iter().zip(ratios).for_each(|(name, ratios)| report(name, ratios));
        Ok(())
    })
}
