"""Long requests for every command whose work a client chooses, and the values that they run on.

A request is a line of words. `@name` is a key, and `<name>` stands for the words of that name in `words`.
`list > ltrim @t 1 1` first copies the key `list` to `t`, and `<payload>` is the DUMP of that.
`a; b` sends two commands.
"""

import json
from collections.abc import Callable
from functools import cache

from tests.support.protocol import request

VALUES = """
    set @string <text> | set @short <letters> | set @small <kilobyte> | set <long_name> 1
    sadd @one <kilobyte> | hset @field f <kilobyte> | zadd @member 1 <kilobyte> | rpush @list <members>
    sadd @set <members> | hset @hash <pairs> | zadd @zset <scored> | geoadd @geo <places>
    pfadd @hll <members> | <entries> | xgroup create @stream g 0 | xreadgroup group g c streams @stream >
    json.set @json $ <document> | bf.madd @bloom <members> | <vectors> | sadd @longs <letters>
    hset @longh <letters> 1 | zadd @longz 1 <letters>
    ft.create index on json prefix 1 @json schema $[0].a as a numeric $.t as t tag
    ft.alter index schema add $.v as v vector flat 6 type float32 dim 1 distance_metric l2
    setrange @huge <huge_bytes> x
    set @large <large> | bf.reserve @sieve 0.001 <capacity> nonscaling | <many_vectors>
    json.set @wide $ <wide_document>
"""

REQUESTS = """
    mset <keys_values> | msetnx <keys_values> | msetex <count> <keys_values> ex 1000 | mget <keys>
    mget <small_often> | exists <keys> | touch <keys> | keys * | keys <pattern> | scan 0 count <count>
    scan 0 count <count> match <pattern> | watch <fewer>; unwatch | unlink <keys> | del <keys>
    lcs @short @short | bitop xor @t <string_often> | bitfield @t <bit_writes>
    bitfield_ro @string <bit_reads> | pfadd @t <members> | pfcount <hll_often> | pfmerge @t <hll_often>
    hset @t <pairs> | hmset @t <pairs> | hmget @hash <members> | hmget @field <f_often> | hgetall @hash
    hkeys @hash | hvals @hash | hash > hdel @t <members> | hrandfield @hash <most> withvalues
    hrandfield @field -<count> withvalues | hscan @hash 0 count <count> | hscan @longh 0 match <pattern>
    hash > hexpire @t 1000 <fields> | hash > hpexpire @t 1000000 <fields> | hash > hexpireat @t 1 <fields>
    hash > hpexpireat @t 9999999999999 <fields> | httl @hash <fields> | hpttl @hash <fields>
    hexpiretime @hash <fields> | hpexpiretime @hash <fields> | hpersist @hash <fields>
    hash > hgetex @t ex 1000 <fields> | hsetex @t ex 1000 fields <count> <pairs> | hash > hgetdel @t <fields>
    sadd @t <members> | set > srem @t <members> | smismember @set <members> | smembers @set
    set > spop @t <most> | srandmember @set <most> | srandmember @one -<count> | sinter @set @set
    sinterstore @t @set @set | sintercard 2 @set @set | sunion @set @one | sunionstore @t @set @one
    sdiff @set @one | sdiffstore @t @set @one | sscan @set 0 count <count> | sscan @longs 0 match <pattern>
    zadd @t <scored> | zset > zrem @t <members> | zmscore @zset <members> | zrange @zset 0 -1 withscores
    zrevrange @zset 0 -1 | zrangebyscore @zset -inf inf | zrevrangebyscore @zset inf -inf
    zrangebylex @zset - + | zrevrangebylex @zset + - | zrangestore @t @zset 0 -1
    zset > zremrangebyrank @t 0 <half> | zset > zremrangebyscore @t 0 <half> | zset > zremrangebylex @t - [5
    zset > zpopmin @t <half> | zset > zpopmax @t <most> | zset > zmpop 1 @t min count <most>
    zset > bzmpop 1 1 @t max count <half> | bzpopmin <missing> 0.01 | bzpopmax <missing> 0.01
    zunion 2 @zset @set | zunionstore @t 2 @zset @set | zinter 2 @zset @set | zinterstore @t 2 @zset @set
    zintercard 2 @zset @set | zdiff 2 @zset @member | zdiffstore @t 2 @zset @member | zrandmember @zset <half>
    zrandmember @member -<count> | zscan @zset 0 count <count> | zscan @longz 0 match <pattern>
    geoadd @t <places> | geopos @geo <members> | geohash @geo <members>
    geosearch @geo fromlonlat 1 1 byradius 9000 km asc withdist | georadius @geo 1 1 9000 km desc
    geosearchstore @t @geo fromlonlat 1 1 byradius 9000 km | georadius_ro @geo 1 1 9000 km
    georadiusbymember @geo 1 9000 km | georadiusbymember_ro @geo 1 9000 km | sort @list alpha store @t
    sort_ro @list by {w}k* get {w}k* get # | sort @set by nosort get {w}small* | dump @hash | dump @zset
    dump @list | dump @stream | dump @json | copy @hash @t | copy @zset @t
    copy @list @t | copy @stream @t | copy @set @t | lpush @t <members> | rpush @t <members>
    list > lpushx @t <members> | list > rpushx @t <members> | list > linsert @t before none x
    list > lpop @t <most> | list > rpop @t <most> | list > lrem @t 0 none | list > ltrim @t <half> <half>
    lrange @list 0 -1 | lpos @list none | lpos @list none rank -1 | list > lmpop 1 @t left count <most>
    list > blmpop 1 1 @t right count <most> | blpop <missing> 0.01 | brpop <missing> 0.01 | xadd @t * <pairs>
    xrange @stream - + | xrevrange @stream + - | stream > xtrim @t maxlen 1 acked | stream > xdel @t <ids>
    stream > xdelex @t delref ids <tenth> <ids> | stream > xackdel @t g ids <tenth> <ids>
    xread streams @stream 0 | stream > xack @t g <ids> | xreadgroup group g c streams @stream 0
    xpending @stream g - + <count> | xinfo stream @stream full count 0 | stream > xclaim @t g d 0 <ids>
    stream > xnack @t g fail ids <tenth> <ids> | zunionstore @t 2 @zset @set aggregate count
    stream > xautoclaim @t g d 0 0 count <count> | stream > xgroup delconsumer @t g c
    json.set @t $ <document> | json.get @json <filter> | json.get @json <roots>
    json.mget @json @json @json $ | json.mset @t $ <document> | json.type @json <filter>
    json.strlen @json $..* | json.arrlen @json $..* | json.objlen @json $..* | json.objkeys @json $..*
    json.resp @json | json.arrindex @json $ <object> | json > json.merge @t $[*] <object>
    json > json.del @t <filter> | json > json.forget @t $[*].a | json > json.clear @t $..*
    json > json.toggle @t $..* | json > json.numincrby @t $..a 1 | json > json.nummultby @t $..a 2
    json > json.strappend @t $..* "x" | json > json.arrappend @t $ <members>
    json > json.arrinsert @t $ 0 <members> | json > json.arrpop @t $..* | json > json.arrtrim @t $..* 0 0
    json.debug depth @json | json.debug fields @json $..* | json.debug memory @json $..*
    bf.madd @t <members> | bf.insert @t items <members> | bf.mexists @bloom <members>
    vsim @vectors ele 0 count 64 filter <terms> | vrandmember @vectors -<count> | vrange @vectors - +
    ft.search index <query> timeout 100 return 128 <filters>
    ft.explain index <query> | ft.tagvals index t
    ft.hybrid index search <query> vsim @v abcd
    ft.aggregate index <query> load 4 <some_filters> | multi; <commands>; exec
    multi; lcs @short @short; exec | eval <script> 1 @short | eval_ro <script> 1 @short
    script exists <fewer> | pubsub numsub <fewer> | pubsub shardnumsub <fewer> | exists <too_many>
    subscribe <channels>; unsubscribe | psubscribe <channels>; punsubscribe
    ssubscribe <channels>; sunsubscribe | psubscribe <pattern>; publish <letters> x; punsubscribe
    subscribe <letters>; pubsub channels <pattern>; reset
    ssubscribe <letters>; pubsub shardchannels <pattern>; reset | config get <stars> | command info <gets>
    command docs <gets> | command getkeys mget <fewer> | command getkeysandflags mget <fewer> | info <fewer>
    clusterscan 0-{w}-0 count <count> match <pattern> | latency histogram <gets> | client list id <numbers>
    tag @small <tags> | invalidate gone <tags> | json.get @wide <long_filter> | eval <trim> 0 <spaces>
    hash > restore @t 0 <payload> replace | stream > restore @t 0 <payload> replace
    wide > restore @t 0 <payload> replace | sieve > restore @t 0 <payload> replace
    graph > restore @t 0 <payload> replace | large > restore @t 0 <payload> replace | dump @wide | dump @sieve
    dump @graph | dump @huge | copy @wide @t | copy @sieve @t | copy @graph @t | copy @huge @t | get @huge
    getrange @huge 1 -2 | bitcount @huge | bitpos @huge 1 | bitop not @t @huge | huge > bitop or @t @t @huge
    digest @huge | huge > delex @t ifdeq 0123456789abcdef | lcs @small @large | lcs @none @large len
    setbit @t <huge_bits> 1 | setrange @t <huge_bytes> x | setrange @t 1 <large> | large > append @t <large>
    huge > multi; get @t; setbit @t 1 1; exec | multi; <slow_commands>; exec | set @t <large>
    pfadd @t <large> | bf.add @t <large> | sadd @t <large> | hset @t f <large> | rpush @t <large>
    zadd @t 1 <large> | xadd @t * f <large> | get <large> | echo <large> | publish x <large>
    function load replace <library>; function list libraryname <class>
    command list filterby pattern <class> | config get <class>
    acl setuser walker on nopass +@all <key_pattern>; auth walker x; get <long_name>
    acl setuser walker resetchannels <channel_pattern>; auth walker x; publish <letters> x
    config set notify-keyspace-events KEA; hello 3; psubscribe <pattern>; set <long_name> 1
    hello 3; psubscribe none; client tracking on; get @t; mset <keys_values>; del <keys>
    config set notify-keyspace-events K
    hello 3; client tracking on bcast; mset <keys_values>; bzpopmin @none 3; client tracking off
    hello 3; client tracking on; mget <keys>
    client tracking on bcast <prefixes>; set @t 1; client tracking off
"""

# Their work is constant, or linear in one string or in what the node's limits allow.
BOUNDED = """
    setnx setex psetex getset getdel delifeq getex strlen substr
    incr decr incrby decrby incrbyfloat increx getbit hsetnx hget hlen hexists
    hstrlen hincrby hincrbyfloat sismember scard smove zincrby zcard zscore zrank zrevrank zcount zlexcount
    geodist type ttl pttl expiretime pexpiretime expire pexpire expireat pexpireat persist rename renamenx
    move randomkey dbsize flushdb flushall swapdb object|encoding object|freq object|idletime
    object|refcount object|tier lset llen lindex lmove rpoplpush blmove brpoplpush xlen xcfgset xidmprecord
    xsetid
    xgroup|create xgroup|createconsumer xgroup|setid xgroup|destroy xinfo|groups xinfo|consumers bf.reserve
    bf.add bf.exists bf.card bf.info vadd vrem vsetattr vcard vdim vinfo vismember vemb vgetattr vlinks
    discard evalsha evalsha_ro script|debug script|flush script|kill script|load script|show fcall fcall_ro
    function|delete function|dump function|flush function|kill function|list function|load function|restore
    function|stats ft.create ft.dropindex ft._list ft.info ping echo select auth hello quit spublish
    pubsub|numpat acl|cat acl|genpass acl|whoami client|caching client|capa client|getname client|getredir
    client|id client|import-source client|info client|no-touch client|prefix client|reply client|setinfo
    client|setname client|trackinginfo command|count command|list time lolwut memory|doctor
    memory|compression memory|malloc-stats memory|purge memory|stats memory|usage lastsave role wait waitaof
    cluster|countkeysinslot cluster|getkeysinslot cluster|info cluster|keyslot cluster|links cluster|myid
    cluster|myshardid cluster|nodes cluster|shards cluster|slots cluster|slot-stats memcached
    asking readonly readwrite ft.alter ft.aliasadd ft.aliasupdate ft.aliasdel ft.cursor
    ft.synupdate ft.syndump ft.mget namespace|list namespace|stats
"""

# Only administrators and members may send these. The walk does not try them.
ADMINISTRATIVE = """
    pfdebug pfselftest restore-asking migrate bf.load bf.loadpart vload monitor module|list acl|deluser
    acl|dryrun acl|getuser acl|list acl|load acl|log acl|save acl|setuser acl|users client|kill
    client|no-evict client|pause client|unblock client|unpause config|resetstat config|rewrite config|set
    auditlog|get auditlog|delete-by-pattern
    shutdown debug slowlog|get slowlog|len slowlog|reset commandlog|get commandlog|len commandlog|reset
    hotkeys|get hotkeys|reset hotkeys|start hotkeys|stop latency|doctor latency|graph latency|history
    latency|latest latency|reset save bgsave bgrewriteaof replicaof slaveof failover psync sync replconf
    backup|begin backup|commit backup|drop backup|file backup|finish backup|hold backup|keep backup|list
    backup|adopt backup|announce backup|parts
    backup|open backup|prepare backup|read backup|restore backup|seal backup|write follow|ack follow|fence
    follow|start follow|status follow|stop follow|sync follow|ticket cluster|addslots cluster|addslotsrange
    cluster|addshard cluster|assignslots cluster|bumpepoch cluster|count-failure-reports cluster|delslots
    cluster|delslotsrange cluster|failover cluster|failover-log cluster|flushslots cluster|forget
    cluster|meet cluster|recovery cluster|replicas cluster|replicate cluster|reset cluster|saveconfig
    cluster|set-config-epoch cluster|setslot cluster|shape cluster|slaves cluster|cancelslotmigrations
    cluster|flushslot cluster|getslotmigrations cluster|migrateslots cluster|syncslots cluster|migration
    grapevine backup|salvage namespace|set namespace|del
"""


def lines(text: str) -> list[str]:
    return [each.strip() for line in text.splitlines() for each in line.split("|") if each.strip()]


def _key(name: str) -> bytes:
    return b"{w}" + name.encode()


@cache
def words(count: int) -> dict[str, Callable[[], list[bytes]]]:
    """What each `<name>` stands for, with collections of `count` elements."""
    members = [b"%d" % number for number in range(count)]
    keys = [b"{w}k" + member for member in members]
    tenth, length = count // 10, min(11_000, int(count**0.5 * 11))
    condition = b"$[?(" + b"||".join(b"@.a==-%d" % number for number in range(1, 21)) + b")]"
    return {
        "count": lambda: [b"%d" % count],
        "most": lambda: [b"%d" % (count - 1)],
        "half": lambda: [b"%d" % (count // 2)],
        "tenth": lambda: [b"%d" % tenth],
        "members": lambda: members,
        "numbers": lambda: members[1 : count // 4],
        "fewer": lambda: keys[: count // 4],  # about as many as a member accepts for a Python handler
        "too_many": lambda: [_key("")] * (count * 10),
        "keys": lambda: keys,
        "missing": lambda: [b"{w}none" + member for member in members[:tenth]],
        "channels": lambda: keys[:tenth],
        "prefixes": lambda: [word for key in keys[: count // 16] for word in (b"prefix", key + b":")],
        "tags": lambda: members[:tenth],
        "keys_values": lambda: [word for key in keys for word in (key, b"1")],
        "pairs": lambda: [word for member in members for word in (member, member)],
        "scored": lambda: [word for member in members for word in (member, member)],
        "fields": lambda: [b"fields", b"%d" % count, *members],
        "places": lambda: [
            word for at in range(count) for word in (b"%d" % (at % 50), b"%.3f" % (at / count), members[at])
        ],
        "ids": lambda: [b"1-%d" % number for number in range(1, tenth + 1)],
        "text": lambda: [b"x" * count * 10],
        "letters": lambda: [b"x" * length],
        "kilobyte": lambda: [b"x" * 1000],
        "long_name": lambda: [_key("x" * length)],
        "pattern": lambda: [b"*" + b"[wx]" * (length // 2) + b"y"],
        "small_often": lambda: [_key("small")] * tenth,
        "string_often": lambda: [_key("string")] * 200,
        "hll_often": lambda: [_key("hll")] * (count // 50),
        "f_often": lambda: [b"f"] * tenth,
        "bit_writes": lambda: [word for member in members for word in (b"incrby", b"u8", member, b"1")],
        "bit_reads": lambda: [word for member in members for word in (b"get", b"u8", member)],
        "document": lambda: [json.dumps([{"a": at, "b": ["c", True]} for at in range(count // 2)]).encode()],
        "object": lambda: [b'{"a":-1}'],
        "filter": lambda: [condition],
        "filters": lambda: [condition + b".f%d" % number for number in range(128)],
        "some_filters": lambda: [condition + b".f%d" % number for number in range(4)],
        "roots": lambda: [b"$"] * 8,
        "query": lambda: [b"@a:[-inf inf]"],
        "terms": lambda: [b" or ".join(b".z==%d" % number for number in range(10_000))],
        "script": lambda: [b"return #redis.call('lcs', KEYS[1], KEYS[1])"],
        "stars": lambda: [b"*a*b%d" % number for number in range(count // 100)],
        "huge_bytes": lambda: [b"%d" % (count * 512)],
        "huge_bits": lambda: [b"%d" % (count * 512 * 8)],
        "large": lambda: [b"x" * count * 100],
        "capacity": lambda: [b"%d" % (count * 50)],
        "wide_document": lambda: [json.dumps([{"a": at, "b": "c" * 180} for at in range(tenth)]).encode()],
        "two_mb": lambda: [json.dumps([{"a": at, "b": "c" * 20} for at in range(count // 22)]).encode()],
        "long_filter": lambda: [b"$[?(" + b"||".join(b"@.a==-%d" % at for at in range(1, 101)) + b")]"],
        "trim": lambda: [b"return (string.gsub(ARGV[1], '%s+$', ''))"],
        "spaces": lambda: [b" " * int(count**0.5 * 40) + b"x"],
        "library": lambda: [b"#!lua name=library\nredis.register_function('f', function() end)"],
        "class": lambda: [b"*[" + b"#" * tenth + b"]"],
        "key_pattern": lambda: [b"~*" + b"[wx]" * (length // 2) + b"y"],
        "channel_pattern": lambda: [b"&*" + b"[wx]" * (length // 2) + b"y"],
        "gets": lambda: [b"get"] * tenth,
    }


def _batch(name: str, count: int) -> list[list[bytes]] | None:
    """The commands that a line of one word stands for."""
    if name == "<entries>":
        return [[b"xadd", _key("stream"), b"1-%d" % at, b"f", b"v"] for at in range(1, count // 10 + 1)]
    if name == "<vectors>":
        attributes = json.dumps({**{f"f{number}": number for number in range(900)}, "z": -1}).encode()
        return [
            [b"vadd", _key("vectors"), b"values", b"2", b"1", b"%d" % at, b"%d" % at, b"setattr", attributes]
            for at in range(64)
        ]
    if name == "<many_vectors>":
        options = [b"setattr", b'"%b"' % (b"x" * 4000), b"m", b"4", b"ef", b"10"]
        return [
            [
                b"vadd",
                _key("graph"),
                b"values",
                b"2",
                b"%d" % (at % 997),
                b"%d" % (at % 991),
                b"%d" % at,
                *options,
            ]
            for at in range(1, count // 40 + 1)
        ]
    if name == "<slow_commands>":
        return [[b"bitcount", _key("large")], [b"strlen", _key("large")]] * 100
    return [[b"incr", _key("t")]] * (count // 5) if name == "<commands>" else None


def encode(line: str, count: int, payload: bytes = b"") -> bytes:
    """The bytes of a request. `payload`: what DUMP has answered."""
    commands = []
    for part in line.split(";"):
        found: list[bytes] = []
        if (batch := _batch(part.strip(), count)) is not None:
            commands += batch
            continue
        for word in part.split():
            sign, _, name = word.partition("<")
            if word == "<payload>":
                found.append(payload)
            elif name:
                expanded = words(count)[name.removesuffix(">")]()
                found += [sign.encode() + expanded[0]] if sign else expanded
            else:
                found.append(_key(word[1:]) if word.startswith("@") else word.encode())
        commands.append(found)
    return b"".join(map(request, commands))
