//! The table of all settings of `serve`, with the parser, formatter and help text of each. To add a setting,
//! add one entry to `ROWS`.

use std::ffi::OsString;
use std::time::Duration;

use super::Chosen;
use super::row::{Changes, SettingSpec, Shown, about, setting};
use super::values::{hours, id_of_host, millis, seconds, set, switch, time, yes_or_no};
use crate::flags::{self, Choice, Usage};
use crate::os::clock::micros;

/// Creates the spec of a setting that is stored in `gateway::Options`.
macro_rules! option {
    ($name:literal, $value:literal, $help:literal) => {
        setting($name, $value, set_option, |of| Shown::Own(of.options.get($name).unwrap_or_default()), $help)
    };
}

fn set_option(to: &mut Chosen, flag: &str, value: OsString) -> Result<(), Usage> {
    to.settings.options.set(flag, &value.to_string_lossy()).map_err(|why| Usage::flag(flag, why))
}

/// The specs of all settings, in the order in which `--help` lists them.
pub(crate) const ROWS: &[SettingSpec] = &[
    about(
        "id",
        "N",
        |to, flag, value| {
            let offset = ["hostname", "hostname+1"].iter().position(|word| value.eq_ignore_ascii_case(word));
            to.id_is_of_host = offset.is_some();
            let of_host =
                |offset| id_of_host(&rustix::system::uname().nodename().to_string_lossy(), offset as u64);
            set(
                &mut to.id,
                offset.map_or_else(|| flags::number(flag, &value, 1..=u64::MAX), of_host).map(Some),
            )
        },
        "id of this node, from 1; one of --cluster. 'hostname' or 'hostname+1' takes the number at the end of the \
         host's name, and then a node that is not in --cluster joins it",
    ),
    about(
        "data-dir",
        "DIR",
        |to, flag, value| {
            let directory =
                if value.is_empty() { Err(Usage::flag(flag, "names no directory")) } else { Ok(value) };
            set(&mut to.data_dir, directory.map(|directory| Some(directory.into())))
        },
        "directory for the log and snapshots; one process at a time can use it",
    ),
    about(
        "cluster",
        "LIST",
        |to, flag, value| set(&mut to.cluster, flags::text(flag, value).map(Some)),
        "all members: ID=PEER/CLIENT for each, both HOST:PORT, as the other nodes and the clients reach it. An empty \
         node joins their cluster. If there is none, it waits for 'quorate init', unless all is on loopback. If a node \
         starts with another address of its own than last time, the cluster adopts the new one",
    ),
    setting(
        "cluster-name",
        "NAME",
        |to, flag, value| set(&mut to.settings.cluster_name, flags::text(flag, value).map(Some)),
        |of| Shown::Path(of.cluster_name.as_ref().map(Into::into)),
        "a name that all nodes of this cluster have, and no other cluster; it is required. The data directory \
         stores it, and a node with another name does not start there",
    ),
    setting(
        "renamed-from",
        "NAME",
        |to, flag, value| set(&mut to.settings.renamed_from, flags::text(flag, value).map(Some)),
        |of| Shown::Path(of.renamed_from.as_ref().map(Into::into)),
        "to rename a cluster, stop all nodes, and start each once with the old name here",
    ),
    setting(
        "learner",
        "yes|no",
        |to, flag, value| set(&mut to.settings.learner, yes_or_no(flag, &value)),
        |of| switch(of.learner),
        "yes: keep a copy of the data and serve clients, but have no vote",
    ),
    setting(
        "may-found",
        "yes|no",
        |to, flag, value| set(&mut to.settings.may_found, yes_or_no(flag, &value)),
        |of| switch(of.may_found),
        "no: even on loopback, an empty node waits for 'quorate init', or to be added or repaired",
    ),
    setting(
        "may-lose-data",
        "yes|no",
        |to, flag, value| set(&mut to.settings.may_lose_data, yes_or_no(flag, &value)),
        |of| switch(of.may_lose_data),
        "yes: allow a data directory on a tmpfs or an overlay although other machines can reach the node",
    ),
    about(
        "listen-client",
        "HOST:PORT",
        |to, flag, value| set(&mut to.settings.listen_client, flags::text(flag, value).map(Some)),
        "address on which to accept clients (CLIENT of this node in --cluster)",
    ),
    about(
        "listen-peer",
        "HOST:PORT",
        |to, flag, value| set(&mut to.settings.listen_peer, flags::text(flag, value).map(Some)),
        "address on which to accept other nodes (PEER of this node in --cluster)",
    ),
    about(
        "listen-http",
        "HOST:PORT",
        |to, flag, value| set(&mut to.settings.listen_http, flags::text(flag, value).map(Some)),
        "address for the status page, /livez, /readyz and /metrics (off)",
    ),
    about(
        "listen-sentinel",
        "HOST:PORT",
        |to, flag, value| set(&mut to.settings.listen_sentinel, flags::text(flag, value).map(Some)),
        "address of a port that is a Sentinel and nothing else (off)",
    ),
    about(
        "announce-sentinel",
        "N",
        |to, flag, value| {
            set(&mut to.settings.announce_sentinel, flags::number(flag, &value, 1..=65_535).map(|n| Some(n as u16)))
        },
        "the port at which clients reach that Sentinel on the host of CLIENT, if it is mapped",
    ),
    option!("redis-mode", "WORD",
        "standalone: every node looks like one plain master; cluster: like a node of a Redis Cluster"),
    setting(
        "unixsocket",
        "FILE",
        |to, flag, value| set(&mut to.settings.unixsocket, flags::file(flag, value).map(Some)),
        |of| Shown::Path(of.unixsocket.clone()),
        "a Unix socket on which clients connect too, without TLS",
    ),
    setting(
        "unixsocketperm",
        "MODE",
        |to, flag, value| {
            let mode = u32::from_str_radix(&flags::text(flag, value)?, 8).ok().filter(|mode| *mode <= 0o777);
            set(&mut to.settings.unixsocketperm, mode.ok_or_else(|| Usage::flag(flag, "must be octal, such as 770")))
        },
        |of| Shown::Own(format!("{:o}", of.unixsocketperm)),
        "who may connect to it, in octal",
    ),
    setting(
        "sentinel-names",
        "LIST",
        |to, flag, value| {
            let names = Some(flags::text(flag, value)?.replace(", ", ","));
            let is_name = |name: &str| !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_graphic());
            let names = names.filter(|all| all.len() <= 1024 && all.split(',').all(is_name));
            let wrong = || Usage::flag(flag, "takes names without spaces, such as mymaster,cache");
            set(&mut to.settings.sentinel_names, names.ok_or_else(wrong))
        },
        |of| Shown::Own(of.sentinel_names.clone()),
        "the names under which clients in Sentinel mode find the leader",
    )
    .by(Changes::Set),
    about(
        "insecure",
        "",
        // The flag `--insecure` takes no value, so an empty value means yes.
        |to, flag, value| {
            set(&mut to.settings.insecure, if value.is_empty() { Ok(true) } else { yes_or_no(flag, &value) })
        },
        "allow addresses that other machines can reach without TLS, and their clients without a password",
    ),
    setting(
        "redirect",
        "moved|forward",
        |to, flag, value| {
            let forward = match flags::text(flag, value)?.to_ascii_lowercase().as_str() {
                "moved" => false,
                "forward" => true,
                other => return Err(Usage::flag(flag, format_args!("'{other}' must be moved or forward"))),
            };
            set(&mut to.settings.forward, Ok(forward))
        },
        |of| Shown::Text(if of.forward { "forward" } else { "moved" }),
        "how a follower handles commands: reply MOVED, or forward them to the leader",
    ),
    setting(
        "election-timeout-ms",
        "N",
        |to, flag, value| set(&mut to.settings.election_timeout, time(flag, &value, 10, 600_000)),
        |of| millis(of.election_timeout),
        "a follower campaigns after one to two such times without a message from the leader",
    ),
    setting(
        "heartbeat-ms",
        "N",
        |to, flag, value| set(&mut to.settings.heartbeat, time(flag, &value, 1, 300_000)),
        |of| millis(of.heartbeat),
        "interval of an idle leader's messages; less than half of --election-timeout-ms",
    ),
    setting(
        "lease-ms",
        "N",
        |to, flag, value| {
            let lease = (!value.eq_ignore_ascii_case("off")).then(|| time(flag, &value, 1, 600_000));
            set(&mut to.settings.lease, lease.transpose())
        },
        |of| of.lease.map_or(Shown::Text("off"), millis),
        "enable lease reads: after a majority has promised to elect no other leader for this time, the leader \
         answers reads without asking it again. Must be less than --election-timeout-ms; a node promises no \
         more than its own value allows. Lease reads rely on clocks: no node's clock may run faster than the \
         leader's by more than the ratio of the two values, and the leader may not be paused for more than \
         their difference between reading its clock and replying",
    ),
    setting(
        "request-timeout-ms",
        "N",
        |to, flag, value| set(&mut to.settings.request_timeout, time(flag, &value, 1, 3_600_000)),
        |of| millis(of.request_timeout),
        "a command without progress for this long gets an error, which says whether it may still take effect",
    ),
    setting(
        "snapshot-log-bytes",
        "N",
        |to, flag, value| {
            let bytes = if value.eq_ignore_ascii_case("none") {
                None
            } else {
                Some(flags::bytes(flag, &value, 512..=1 << 44)?)
            };
to.settings.is_snapshot_log_bytes_set = true;
set(&mut to.settings.snapshot_log_bytes, Ok(bytes))
        },
        |of| of.snapshot_log_bytes.map_or(Shown::Text("none"), Shown::Bytes),
        "save a snapshot when the log has grown by this size; 'none' for never. Unless it is set, long values count \
         less, because a restart reads them faster: then the log may grow to 512 MiB, if the disk has space",
    ),
    setting(
        "snapshot-growth-percent",
        "N",
        |to, flag, value| {
            let percent = flags::number(flag, &value, 0..=10_000)?;
            set(&mut to.settings.snapshot_growth_percent, Ok(u32::try_from(percent).unwrap_or(u32::MAX)))
        },
        |of| Shown::Number(of.snapshot_growth_percent.into()),
        "and by at least this share of the last snapshot's size. This keeps the cost of snapshots proportional \
         to the amount of writes, and a restart applies hardly more log than that",
    ),
    setting(
        "trailing-log-bytes",
        "N",
        |to, flag, value| set(&mut to.settings.trailing_log_bytes, flags::bytes(flag, &value, 0..=1 << 30)),
        |of| Shown::Bytes(of.trailing_log_bytes),
        "size of the log kept before a snapshot, for followers that are a little behind",
    ),
    setting(
        "segment-bytes",
        "N",
        |to, flag, value| set(&mut to.settings.segment_bytes, flags::bytes(flag, &value, 1 << 16..=1 << 32)),
        |of| Shown::Bytes(of.segment_bytes),
        "size of a log file",
    ),
    setting(
        "io-uring",
        "yes|no",
        |to, flag, value| set(&mut to.settings.io_uring, yes_or_no(flag, &value)),
        |of| switch(of.io_uring),
        "yes: read and write many client sockets with one system call, where the system allows it; no: \
         never use io_uring",
    ),
    setting(
        "direct-io",
        "yes|no",
        |to, flag, value| set(&mut to.settings.direct_io, yes_or_no(flag, &value)),
        |of| switch(of.direct_io),
        "yes: write the log with O_DIRECT, on ext4 and XFS; no: write it through the page cache",
    ),
    setting(
        "max-clients",
        "N",
        |to, flag, value| {
            let most = flags::number(flag, &value, 1..=60_000)?;
            set(&mut to.settings.max_clients, Ok(usize::try_from(most).unwrap_or(usize::MAX)))
        },
        |of| Shown::Number(of.max_clients as u64),
        "maximum number of client connections; once there are users, administrators have 8 more",
    )
    .by(Changes::Set),
    setting(
        "maxmemory-clients",
        "N",
        |to, flag, value| {
            to.settings.is_maxmemory_clients_set = true;
            set(&mut to.settings.maxmemory_clients, flags::bytes(flag, &value, 0..=1 << 40))
        },
        |of| Shown::Bytes(of.maxmemory_clients),
        "memory of all client connections together, beyond which the largest are closed; 0 for no limit",
    )
    .by(Changes::Set),
    setting(
        "memory-limit",
        "N|cgroup",
        |to, flag, value| {
            let bytes = (value != "cgroup").then(|| flags::bytes(flag, &value, 0..=1 << 50));
            set(&mut to.settings.memory_limit, bytes.transpose())
        },
        |of| of.memory_limit.map_or(Shown::Text("cgroup"), Shown::Bytes),
        "memory of the process; budgets follow it, and near it writes wait or get OOM; 0 for no limit. If the \
         cgroup has no limit, the machine's memory counts",
    )
    .by(Changes::Set),
    setting(
        "history-seconds",
        "N",
        |to, flag, value| set(&mut to.settings.history, seconds(flag, &value, i32::MAX as u64)),
        |of| Shown::Number(of.history.map_or(0, |time| time.as_secs())),
        "keep old log files and snapshots, so that 'recover --until' can go back this far",
    )
    .by(Changes::Set),
    setting(
        "history-bytes",
        "N",
        |to, flag, value| set(&mut to.settings.history_bytes, flags::bytes(flag, &value, 0..=1 << 50)),
        |of| Shown::Bytes(of.history_bytes),
        "the most space for them; 0 for what the directory leaves of six times maxmemory and 1 GiB",
    )
    .by(Changes::Set),
    setting(
        "scrub-hours",
        "N",
        |to, flag, value| set(&mut to.settings.scrub_interval, hours(flag, &value)),
        |of| Shown::Number(of.scrub_interval.map_or(0, |time| time.as_secs().div_ceil(3600))),
        "read all files once in this time, and replace a damaged file from memory; 0 for never",
    )
    .by(Changes::Set),
    setting(
        "self-repair",
        "yes|no",
        |to, flag, value| set(&mut to.settings.self_repair, yes_or_no(flag, &value)),
        |of| switch(of.self_repair),
        "yes: if the directory is damaged, rolled back or empty, ask the leader to replace this node; no: exit",
    ),
    setting(
        "timeout",
        "N",
        |to, flag, value| set(&mut to.settings.timeout, seconds(flag, &value, i32::MAX as u64)),
        |of| Shown::Number(of.timeout.map_or(0, |time| time.as_secs())),
        "seconds after which an idle client is closed; 0 for never",
    )
    .by(Changes::Set),
    setting(
        "tcp-keepalive",
        "N",
        |to, flag, value| set(&mut to.settings.tcp_keepalive, seconds(flag, &value, 32_767)),
        |of| Shown::Number(of.tcp_keepalive.map_or(0, |time| time.as_secs())),
        "seconds of silence after which the kernel probes a new client's connection; 0 for never",
    )
    .by(Changes::Set),
    setting(
        "replication",
        "WORD",
        |to, flag, value| {
            let thrifty = match flags::text(flag, value)?.to_ascii_lowercase().as_str() {
                "thrifty" => true,
                "eager" => false,
                other => return Err(Usage::flag(flag, format_args!("'{other}' must be thrifty or eager"))),
            };
            set(&mut to.settings.thrifty, Ok(thrifty))
        },
        |of| Shown::Text(if of.thrifty { "thrifty" } else { "eager" }),
        "eager: writes go to all nodes at once; thrifty: quick sequential ones go to a majority at once \
         and to the others in batches, which helps if nodes share a machine",
    )
    .by(Changes::Set),
    setting(
        "busy-poll-us",
        "N",
        |to, flag, value| set(&mut to.settings.busy_poll, flags::number(flag, &value, 0..=1_000).map(Duration::from_micros)),
        |of| Shown::Number(micros(of.busy_poll)),
        "microseconds for which a leader polls before it sleeps, while events follow that quickly; 0 for never",
    )
    .by(Changes::Set),
    setting(
        "script-timeout-ms",
        "N",
        |to, flag, value| set(&mut to.settings.script_timeout, time(flag, &value, 50, 3_600_000)),
        |of| millis(of.script_timeout),
        "a script is aborted after this time",
    )
    .by(Changes::Set),
    setting(
        "drain-ms",
        "N",
        |to, flag, value| set(&mut to.settings.drain, time(flag, &value, 0, 600_000)),
        |of| millis(of.drain),
        "how long a stopping node waits for a harmless moment to close each connection",
    )
    .by(Changes::Set),
    setting(
        "slowlog-log-slower-than",
        "N",
        |to, flag, value| {
            let micros =
                (value != "-1").then(|| flags::number(flag, &value, 0..=3_600_000_000)).transpose()?;
            set(&mut to.settings.slowlog_threshold, Ok(micros.map(Duration::from_micros)))
        },
        |of| of.slowlog_threshold.map_or(Shown::Text("-1"), |time| Shown::Number(micros(time))),
        "microseconds of a client's wait from which its command enters SLOWLOG; 0 for all, -1 for none",
    )
    .by(Changes::Set),
    setting(
        "slowlog-max-len",
        "N",
        |to, flag, value| {
            set(&mut to.settings.slowlog_max_len, flags::number(flag, &value, 0..=10_000).map(|n| n as usize))
        },
        |of| Shown::Number(of.slowlog_max_len as u64),
        "maximum number of entries of SLOWLOG",
    )
    .by(Changes::Set),
    option!("busy-reply-threshold", "N",
        "milliseconds of a script after which its node answers BUSY to other clients; 0 lets them wait").by(Changes::Set),
    option!("min-replicas-to-write", "N",
        "writes get NOREPLICAS unless this node hears this many others; a majority is needed anyway").by(Changes::Set),
    option!("min-replicas-max-lag", "N",
        "seconds within which it must have heard them").by(Changes::Set),
    option!("client-query-buffer-limit", "N",
        "the most bytes of a request or a transaction, if that is less than twice proto-max-bulk-len").by(Changes::Set),
    option!("client-output-buffer-limit", "LIST",
        "for each class: the waiting bytes that close a client at once, and a lower limit with the seconds for which it may be exceeded").by(Changes::Set),
    option!("acl-pubsub-default", "WORD",
        "the channels with which ACL SETUSER begins a user or a selector: resetchannels or allchannels").by(Changes::Set),
    option!("acllog-max-len", "N",
        "maximum number of entries of ACL LOG").by(Changes::Set),
    option!("latency-tracking", "yes|no",
        "whether INFO and LATENCY HISTOGRAM show the latencies of commands").by(Changes::Set),
    option!("latency-tracking-info-percentiles", "LIST",
        "the percentiles that INFO shows").by(Changes::Set),
    setting(
        "tracking-table-max-keys",
        "N",
        |to, flag, value| {
            set(&mut to.settings.max_tracked_keys, flags::number(flag, &value, 0..=u32::MAX.into()).map(|n| n as usize))
        },
        |of| Shown::Number(of.max_tracked_keys as u64),
        "maximum number of keys that this node's clients cache; 0 leaves only the limit of 64 MiB",
    )
    .by(Changes::Set),
    setting(
        "log-level",
        "WORD",
        |to, flag, value| set(&mut to.settings.log_level, Choice::parse(flag, &value)),
        |of| Shown::Text(Choice::word(Some(of.log_level))),
        "error, warn, info or debug; audit lines are written at every level",
    )
    .by(Changes::Set),
    setting(
        "log-format",
        "text|json",
        |to, flag, value| set(&mut to.settings.log_format, Choice::parse(flag, &value)),
        |of| Shown::Text(Choice::word(Some(of.log_format))),
        "form of the lines on standard error",
    )
    .by(Changes::Set),
    option!("sharded", "WORD",
        "when a cluster without a slot table refuses keys: yes; no; auto, once a group has called it; first, also if it \
         has no keys").by(Changes::Set),
    setting(
        "shard-user",
        "NAME",
        |to, flag, value| set(&mut to.settings.shard_user, flags::text(flag, value)),
        |of| Shown::Own(of.shard_user.clone()),
        "the user as which a leader logs in at the other groups of a sharded cluster",
    ),
    setting(
        "shard-password-file",
        "FILE",
        |to, flag, value| set(&mut to.settings.shard_password_file, flags::file(flag, value).map(Some)),
        |of| Shown::Path(of.shard_password_file.clone()),
        "a file with its password, which is read for each connection",
    ),
    setting(
        "shard-tls-ca-file",
        "FILE",
        |to, flag, value| set(&mut to.settings.shard_tls_ca_file, flags::file(flag, value).map(Some)),
        |of| Shown::Path(of.shard_tls_ca_file.clone()),
        "the CAs of the other groups' certificates, if they are not those of tls-ca-cert-file",
    ),
    setting(
        "aclfile",
        "FILE",
        |to, flag, value| set(&mut to.settings.aclfile, flags::file(flag, value).map(Some)),
        |of| Shown::Path(of.aclfile.clone()),
        "users of this node, as lines 'user NAME RULES' in the form of Redis",
    )
    .by(Changes::Reload),
    about(
        "tls-cert-file",
        "FILE",
        |to, flag, value| set(&mut to.settings.tls.clients.certificate, flags::file(flag, value).map(Some)),
        "certificate for clients, followed by intermediate ones, in PEM form",
    )
    .by(Changes::Reload),
    about(
        "tls-key-file",
        "FILE",
        |to, flag, value| set(&mut to.settings.tls.clients.key, flags::file(flag, value).map(Some)),
        "its private key",
    )
    .by(Changes::Reload),
    about(
        "tls-ca-cert-file",
        "FILE",
        |to, flag, value| set(&mut to.settings.tls.clients.ca, flags::file(flag, value).map(Some)),
        "the CAs of clients' certificates",
    )
    .by(Changes::Reload),
    setting(
        "tls-auth-clients",
        "WORD",
        |to, flag, value| set(&mut to.settings.tls.auth_clients, Choice::parse(flag, &value).map(Some)),
        |of| Shown::Text(Choice::word(Some(of.tls.auth_clients()))),
        "whether clients need a certificate: yes, optional or no; with --tls-ca-cert-file the default is yes",
    )
    .by(Changes::Reload),
    setting(
        "tls-mode",
        "WORD",
        |to, flag, value| set(&mut to.settings.tls.mode, Choice::parse(flag, &value).map(Some)),
        |of| Shown::Text(Choice::word(of.tls.mode())),
        "accept: clients may also speak plain text; require: TLS only, the default with a certificate",
    )
    .by(Changes::Reload),
    about(
        "peer-tls-cert-file",
        "FILE",
        |to, flag, value| set(&mut to.settings.tls.peers.certificate, flags::file(flag, value).map(Some)),
        "certificate for other nodes, valid for the host of PEER, with the usages serverAuth and clientAuth",
    )
    .by(Changes::Reload),
    about(
        "peer-tls-key-file",
        "FILE",
        |to, flag, value| set(&mut to.settings.tls.peers.key, flags::file(flag, value).map(Some)),
        "its private key",
    )
    .by(Changes::Reload),
    about(
        "peer-tls-ca-file",
        "FILE",
        |to, flag, value| set(&mut to.settings.tls.peers.ca, flags::file(flag, value).map(Some)),
        "the cluster's own CAs: whoever has one of their certificates can act as a member",
    )
    .by(Changes::Reload),
    setting(
        "peer-tls-mode",
        "WORD",
        |to, flag, value| set(&mut to.settings.tls.peer_mode, Choice::parse(flag, &value).map(Some)),
        |of| Shown::Text(Choice::word(of.tls.peer_mode())),
        "accept: take TLS and plain text, dial in plain text; dial: take both, dial with TLS; require: \
         TLS only, the default with a certificate",
    )
    .by(Changes::Reload),
    about(
        "peer-tls-names",
        "LIST",
        |to, flag, value| {
            let names = flags::text(flag, value)?.split(',').map(|name| name.trim().to_owned()).collect();
            set(&mut to.settings.tls.peer_names, Ok(names))
        },
        "accept only nodes with a certificate for one of these names, such as *.q.svc,db1.example.net",
    )
    .by(Changes::Reload),
];

/// Returns the spec of the setting called `name`.
pub(crate) fn find(name: &str) -> Option<&'static SettingSpec> {
    ROWS.iter().find(|row| row.name == name)
}
