"""Subscribers that are slow, cut off, or lose their rights."""

from nodes import Nodes, until


def subscriber(nodes, i, channel="news", login=""):
    client = nodes.connect(i, login)
    assert client("SUBSCRIBE", channel) == [b"subscribe", channel.encode(), 1]
    return client


def test_a_slow_subscriber_is_closed_and_the_others_get_everything():
    with Nodes(3, "--segment-bytes=16MiB") as nodes:
        slow, others, speaker = subscriber(nodes, 2), [subscriber(nodes, i) for i in nodes.ids], nodes.connect()
        counts = []
        for n in range(200):
            payload = bytes([n]) * (1 << 19 if n % 2 else 9)
            counts.append(speaker("PUBLISH news", payload))
            assert all(each.reply() == [b"message", b"news", payload] for each in others)
        assert set(counts[:128]) == {4} and counts[-1] == 3
        assert len(slow.file.read()) < 32 << 20
        assert nodes.info(2)["client_output_buffer_limit_disconnections"] == "1"
        until(lambda: "too slowly" in nodes.whole_log(2))


def test_a_node_that_has_no_memory_for_the_events_of_a_command_closes_its_subscribers():
    with Nodes() as nodes:
        leader = nodes.leader()
        short = leader % 3 + 1
        admin, keys = nodes.connect(leader), [f"k{n}" for n in range(70_000)]
        assert admin("CONFIG SET notify-keyspace-events Kg") == "+OK"
        assert admin("MSET few 1", *(word for key in keys for word in (key, 1))) == "+OK"
        # The node would wait for memory if these keys reached it after the limit.
        assert nodes.connect(short)("EXISTS few") == 1
        assert nodes.connect(short)("CONFIG SET memory-limit 1mb") == "+OK"
        closed, served = (subscriber(nodes, i, "__keyspace@0__:few") for i in (short, leader))
        assert served("SUBSCRIBE __keyspace@0__:k49999")[2] == closed("SUBSCRIBE __keyspace@0__:k49999")[2] == 2

        assert admin("DEL few") == 1
        assert closed.reply()[2] == served.reply()[2] == b"del"
        assert admin("DEL", *keys) == len(keys)
        assert served.reply()[2] == b"del" and closed.is_closed()
        until(lambda: "more messages than this node can hold" in nodes.whole_log(short))
        assert nodes.connect(short)("DBSIZE") == 0


def test_a_subscriber_that_causes_too_many_events_itself_gets_its_reply_before_it_is_closed():
    with Nodes() as nodes:
        # The leader admits the messages of a script by its own free memory, so only a follower can be short of it.
        short = nodes.leader() % 3 + 1
        client = nodes.connect(short)
        assert client("CONFIG SET memory-limit 80mb maxmemory-clients 64mb") == "+OK"
        client.socket.sendall(b"HELLO 3\r\nSUBSCRIBE __keyspace@0__:news\r\n")
        assert b"__keyspace@0__:news\r\n" in iter(client.file.readline, b"") and client.reply() == 1
        script = "for n = 1, 400000 do redis.call('publish', 'c', '') end return 7"
        assert client("EVAL", script, 0) == 7 and client.is_closed()
        until(lambda: "more messages than this node can hold" in nodes.whole_log(short))


def test_a_write_with_too_many_events_is_refused_and_its_subscribers_stay():
    with Nodes(1) as nodes:
        client, keys = nodes.connect(1), [f"k{n}" for n in range(50_000)]
        assert client("CONFIG SET notify-keyspace-events Kg") == "+OK"
        assert client("MSET", *(word for key in keys for word in (key, 1))) == "+OK"
        assert client("CONFIG SET memory-limit 1mb maxmemory-clients 64mb") == "+OK"
        client.socket.sendall(b"HELLO 3\r\nSUBSCRIBE __keyspace@0__:news\r\n")
        assert b"__keyspace@0__:news\r\n" in iter(client.file.readline, b"") and client.reply() == 1
        assert "would not fit into memory" in client("DEL", *keys)
        # Without any headroom, a script would be refused for the memory of its effects.
        assert client("CONFIG SET memory-limit 80mb") == "+OK"
        script = "redis.call('del', 'k0') for n = 1, 200000 do redis.call('publish', 'c', '') end return 7"
        assert "messages for subscribers would not fit into memory" in client("EVAL", script, 0)
        assert client("DBSIZE") == len(keys) and client("DEL", *keys[:10_000]) == 10_000


def test_a_subscriber_outlives_the_leader_and_is_closed_without_a_majority():
    with Nodes(3, "--timeout=1") as nodes:
        old = nodes.leader()
        one, other = (i for i in nodes.ids if i != old)
        gone, stays = subscriber(nodes, old), subscriber(nodes, one)
        assert nodes.connect(other)("PUBLISH news 1") == 2
        nodes.kill(old)
        nodes.leader()
        assert nodes.connect(one).is_closed(), "the timeout closes all but subscribers"
        assert nodes.connect(other)("PUBLISH news 2") == 1
        nodes.start(old)
        gone = until(lambda: nodes.connect(old)("PUBSUB NUMSUB news") == [b"news", 1] and subscriber(nodes, old))
        assert nodes.connect(other)("PUBLISH news 3") == 2
        assert [stays.reply()[2] for _ in range(3)] == [b"1", b"2", b"3"] and gone.reply()[2] == b"3"
        nodes.kill(old)
        nodes.kill(other)
        assert stays.is_closed()


def test_keys_that_expire_or_are_evicted_are_announced_on_every_node():
    with Nodes() as nodes:
        admin = nodes.connect()
        assert admin("CONFIG SET notify-keyspace-events Kxe") == "+OK"
        listeners = [subscriber(nodes, i, "__keyspace@0__:k") for i in nodes.ids]
        assert admin("SET k v PX 1") == "+OK"
        assert [each.reply()[2] for each in listeners] == [b"expired"] * 3
        assert admin("SET k v EX 900") == admin("CONFIG SET maxmemory 1 maxmemory-policy volatile-ttl") == "+OK"
        assert admin("EVAL return(redis.call('set','other',1)) 0") == "+OK"
        assert [each.reply()[2] for each in listeners] == [b"evicted"] * 3


def test_a_subscriber_who_loses_its_channel_is_closed():
    with Nodes(1) as nodes:
        admin = nodes.connect()
        assert admin("ACL SETUSER app on >p &a &b +@all") == "+OK"
        kept, lost = (subscriber(nodes, 1, channel, "app p") for channel in "ab")
        admin.socket.sendall(b"ACL SETUSER app resetchannels &a\r\nPUBLISH b secret\r\n")
        assert admin.reply() == "+OK" and admin.reply() in (0, 1) and lost.is_closed()
        assert admin("PUBLISH a 1") == 1 and kept.reply()[2] == b"1"
        assert admin("CLIENT LIST TYPE pubsub").count(b"flags=P db=0 sub=1") == admin("CLIENT KILL TYPE pubsub") == 1
        assert kept.is_closed()


def test_a_node_with_the_most_channels_still_meets_its_peers():
    with Nodes() as nodes:
        client = nodes.connect()
        replies = [client("SUBSCRIBE", f"{n:65520}") for n in range(257)]
        assert replies[255][2] == 256 and "16 MiB" in replies[256]
        other = max({2, 3} - {nodes.leader()})
        nodes.stop(other)
        nodes.start(other)
        until(lambda: nodes.metric(other, 'quorate_pubsub_topics{scope="channel"}') == 256)
        assert client("RESET") == "+RESET"
        until(lambda: nodes.connect(other)("PUBSUB CHANNELS") == [])
