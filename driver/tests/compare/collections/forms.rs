//! The commands of collections and databases, one form a line.
//!
//! | in a form | what is sent |
//! | --- | --- |
//! | `<name>` | an argument, which `values.rs` draws |
//! | `( a , b )` | one of the alternatives |
//! | `[ a , b ]` | one of them, or nothing |
//! | `{ a , b }` | some of them, in any order |
//! | `+( a )` | one to four times |
//! | `*( a )` | the same, but hundreds of times in an episode with large collections |
//! | `#( a )` | a count, and so many times |
//! | `=( a )` | as many times as the last count |
//!
//! Words in capitals are options, and the tally counts each. A form that is listed twice is drawn twice as often.

/// The forms of one type, and its keys.
#[derive(Debug)]
pub(super) struct Family {
    pub(super) keys: &'static [&'static str],
    /// Fills a key, so that the other forms find something.
    pub(super) fill: &'static str,
    /// Reads a whole key.
    pub(super) read: &'static str,
    pub(super) forms: &'static [&'static str],
}

pub(super) const HASHES: Family = Family {
    keys: &["h1", "h2"],
    fill: "hset <key> *( <member> <value> )",
    read: "hgetall <key>",
    forms: &[
        "hdel <key> *( <member> )",
        "hexists <key> <member>",
        "hget <key> <member>",
        "hgetall <key>",
        "hincrby <key> <member> <integer>",
        "hincrbyfloat <key> <member> <float>",
        "hkeys <key>",
        "hlen <key>",
        "hmget <key> *( <member> )",
        "hmset <key> +( <member> <value> )",
        "hrandfield <key> [ <sample> , <sample> WITHVALUES ]",
        "hscan <key> 0 { MATCH <pattern> , COUNT <page> }",
        "hset <key> +( <member> <value> )",
        "hsetnx <key> <member> <value>",
        "hstrlen <key> <member>",
        "hvals <key>",
    ],
};

pub(super) const LISTS: Family = Family {
    keys: &["l1", "l2"],
    fill: "rpush <key> *( <member> )",
    read: "lrange <key> 0 -1",
    forms: &[
        "lindex <key> <index>",
        "linsert <key> ( BEFORE , AFTER ) <member> <member>",
        "llen <key>",
        "lmove <key> <key> ( LEFT , RIGHT ) ( LEFT , RIGHT )",
        "lmpop #( <key> ) ( LEFT , RIGHT ) [ COUNT <count> ]",
        "lpop <key> [ <count> ]",
        "lpos <key> <member> { RANK <rank> , COUNT <count> , MAXLEN <count> }",
        "lpush <key> *( <member> )",
        "lpushx <key> +( <member> )",
        "lrange <key> <range>",
        "lrem <key> <rank> <member>",
        "lset <key> <index> <member>",
        "ltrim <key> <range>",
        "rpop <key> [ <count> ]",
        "rpoplpush <key> <key>",
        "rpush <key> +( <member> )",
        "rpushx <key> +( <member> )",
    ],
};

pub(super) const SETS: Family = Family {
    keys: &["s1", "s2", "s3"],
    fill: "sadd <key> *( <member> )",
    read: "smembers <key>",
    forms: &[
        "sadd <key> +( <member> )",
        "scard <key>",
        "sdiff +( <key> )",
        "sdiffstore <key> +( <key> )",
        "sinter +( <key> )",
        "sintercard #( <key> ) [ LIMIT <count> ]",
        "sinterstore <key> +( <key> )",
        "sismember <key> <member>",
        "smembers <key>",
        "smismember <key> *( <member> )",
        "smove <key> <key> <member>",
        "spop <key> [ <count> ]",
        "srandmember <key> [ <sample> ]",
        "srem <key> *( <member> )",
        "sscan <key> 0 { MATCH <pattern> , COUNT <page> }",
        "sunion +( <key> )",
        "sunionstore <key> +( <key> )",
    ],
};

/// Commands that go by name are defined only if all scores are equal, so they have a key of their own.
pub(super) const BY_NAME: &str = "zl";

pub(super) const SORTED_SETS: Family = Family {
    keys: &["z1", "z2", "z3"],
    fill: "zadd <key> *( <score> <member> )",
    read: "zrange <key> 0 -1 WITHSCORES",
    forms: &[
        "zadd <key> { NX , CH } +( <score> <member> )",
        "zadd <key> { XX , ( GT , LT ) , CH } +( <score> <member> )",
        "zadd <key> { ( NX , XX ) , ( GT , LT ) , CH } INCR <score> <member>",
        "zadd zl *( 0 <member> )",
        "zadd zl *( 0 <member> )",
        "zcard <key>",
        "zcount <key> <scores>",
        "zdiff #( <source> ) [ WITHSCORES ]",
        "zdiffstore <key> #( <source> )",
        "zincrby <key> <score> <member>",
        "zinter #( <source> ) { WEIGHTS =( <weight> ) , AGGREGATE ( SUM , MIN , MAX ) , WITHSCORES }",
        "zintercard #( <source> ) [ LIMIT <count> ]",
        "zinterstore <key> #( <source> ) { WEIGHTS =( <weight> ) , AGGREGATE ( SUM , MIN , MAX ) }",
        "zlexcount zl <names>",
        "zmpop #( <key> ) ( MIN , MAX ) [ COUNT <count> ]",
        "zmscore <key> *( <member> )",
        "zpopmax <key> [ <count> ]",
        "zpopmin <key> [ <count> ]",
        "zrandmember <key> [ <sample> , <sample> WITHSCORES ]",
        "zrange <key> <range> { REV , WITHSCORES }",
        "zrange <key> ( <scores> BYSCORE , <scores-down> REV BYSCORE ) { LIMIT <limit> , WITHSCORES }",
        "zrange zl ( <names> BYLEX , <names-down> BYLEX REV ) [ LIMIT <limit> ]",
        "zrangebylex zl <names> [ LIMIT <limit> ]",
        "zrangebyscore <key> <scores> { LIMIT <limit> , WITHSCORES }",
        "zrangestore <key> <key> <range> [ REV ]",
        "zrangestore <key> <key> ( <scores> BYSCORE , <scores-down> BYSCORE REV ) [ LIMIT <limit> ]",
        "zrangestore <key> zl ( <names> BYLEX , <names-down> REV BYLEX ) [ LIMIT <limit> ]",
        "zrank <key> <member>",
        "zrem <key> *( <member> )",
        "zremrangebylex zl <names>",
        "zremrangebyrank <key> <range>",
        "zremrangebyscore <key> <scores>",
        "zrevrange <key> <range> [ WITHSCORES ]",
        "zrevrangebylex zl <names-down> [ LIMIT <limit> ]",
        "zrevrangebyscore <key> <scores-down> { LIMIT <limit> , WITHSCORES }",
        "zrevrank <key> <member>",
        "zscan <key> 0 { MATCH <pattern> , COUNT <page> }",
        "zscore <key> <member>",
        "zunion #( <source> ) { WEIGHTS =( <weight> ) , AGGREGATE ( SUM , MIN , MAX ) , WITHSCORES }",
        "zunionstore <key> #( <source> ) { WEIGHTS =( <weight> ) , AGGREGATE ( SUM , MIN , MAX ) }",
    ],
};

/// Commands for keys of any type, and for databases. `<key>` is a key of the episode's types.
pub(super) const GENERIC: &[&str] = &[
    "append <key> <value>",
    "copy <key> <key> { DB <database> , REPLACE }",
    "copy <key> <key> { DB <database> , REPLACE }",
    "del +( <key> )",
    "exists +( <key> )",
    "expire <key> ( <seconds> , 0 )",
    "flushdb [ ASYNC , SYNC ]",
    "get <key>",
    "hset w:<name> f <weight> g <value>",
    "keys *",
    "memory usage <key> [ SAMPLES <count> ]",
    "mget +( <key> )",
    "move <key> <database>",
    "move <key> <database>",
    "mset +( w_<name> <weight> )",
    "mset +( w_<name> <weight> )",
    "object ( ENCODING , ENCODING , REFCOUNT , freq , idletime ) <key>",
    "persist <key>",
    "pexpireat <key> <at-millis>",
    "pexpiretime <key>",
    "rename <key> <key>",
    "renamenx <key> <key>",
    "scan 0 TYPE ( hash , list , set , zset , string )",
    "select <database>",
    "set <key> <value> { NX , GET , KEEPTTL }",
    "sort <key> { LIMIT <limit> , ( ASC , DESC ) , ALPHA , STORE <list> }",
    "sort <key> BY <by> { LIMIT <limit> , GET <get> , GET <get> , ( ASC , DESC ) , STORE <list> }",
    "sort <key> BY w_* ALPHA GET w_* { LIMIT <limit> , DESC , STORE <list> }",
    "sort <key> ALPHA GET <get> { LIMIT <limit> , GET <get> , DESC , STORE <list> }",
    "sort_ro <key> { LIMIT <limit> , GET <get> , ( ASC , DESC ) , ( ALPHA , BY <by> ) }",
    "swapdb <database> <database>",
    "type <key>",
    "unlink <key>",
];

/// What Redis 7.0 lacks, among commands that meet the lifetimes of fields.
pub(super) const NEWER_HASHES: Family = Family {
    forms: &[
        "hexpire <key> ( <seconds> , <seconds> , <seconds> , 0 ) [ NX , XX , GT , LT ] FIELDS #( <member> )",
        "hexpireat <key> <at-seconds> [ NX , XX , GT , LT ] FIELDS #( <member> )",
        "hexpiretime <key> FIELDS #( <member> )",
        "hgetdel <key> FIELDS #( <member> )",
        "hgetex <key> [ EX <seconds> , PX <millis> , PERSIST ] FIELDS #( <member> )",
        "hgetex <key> ( EXAT <at-seconds> , PXAT <at-millis> ) FIELDS #( <member> )",
        "hpersist <key> FIELDS #( <member> )",
        "hpexpire <key> <millis> [ NX , XX , GT , LT ] FIELDS #( <member> )",
        "hpexpireat <key> <at-millis> [ NX , XX , GT , LT ] FIELDS #( <member> )",
        "hpexpiretime <key> FIELDS #( <member> )",
        "hpttl <key> FIELDS #( <member> )",
        "hscan <key> 0 { MATCH <pattern> , COUNT <page> , NOVALUES }",
        "hsetex <key> { ( FNX , FXX ) , ( EX <seconds> , PX <millis> , KEEPTTL ) } FIELDS #( <member> <value> )",
        "hsetex <key> [ FNX , FXX ] ( EXAT <at-seconds> , PXAT <at-millis> ) FIELDS #( <member> <value> )",
        "httl <key> FIELDS #( <member> )",
    ],
    ..HASHES
};

pub(super) const NEWER_SORTED_SETS: Family = Family {
    forms: &["zrank <key> <member> [ WITHSCORE ]", "zrevrank <key> <member> [ WITHSCORE ]"],
    ..SORTED_SETS
};

/// What is sent between the newer commands, always with valid arguments: Redis 8 words some errors anew.
pub(super) const BESIDE_NEWER: &[&str] = &[
    "copy <key> <key> { DB <database> , REPLACE }",
    "del <key>",
    "hdel <key> +( <member> )",
    "hgetall <key>",
    "hincrby <key> <member> 1",
    "hincrbyfloat <key> <member> 0.5",
    "hlen <key>",
    "hset <key> +( <member> <value> )",
    "hsetnx <key> <member> <value>",
    "move <key> <database>",
    "rename <key> <key>",
    "sadd ( s1 , s2 , s3 ) <member>",
    "select <database>",
    "swapdb <database> <database>",
];
