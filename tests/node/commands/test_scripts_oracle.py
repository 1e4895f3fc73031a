"""Scripts to our engine and to a real redis-server: the same bytes must come back."""

import pytest

from tests.support.oracle import Ours, Wire, compare_exactly

pytestmark = pytest.mark.oracle

# One after the other, on the same data.
SCRIPTS = r"""
return redis.error_reply('a b')
return redis.error_reply('-a b')
return redis.error_reply('')
return redis.error_reply('single')
return redis.status_reply('x')
return {1,2,nil,4}
return {1.9,'a',true,false,{2}}
return 1e20
return 0/0
return {map={a=1}}
return function() end
return coroutine.create(function() end)
local a = {} a=a.b.c
return redis.sha1hex()
return redis.sha1hex('a','b')
return redis.sha1hex(1)
return redis.log(1)
return redis.log('a','b')
return redis.log(9,'b')
return {struct.unpack('c1c0', '3abc')}
return {struct.unpack('i16', struct.pack('i16', -2))}
return {cmsgpack.unpack_limit(cmsgpack.pack(1, 2, 3), 0, 1)}
return redis.setresp(4)
return redis.setresp()
return redis.setresp(3)
return redis.replicate_commands()
return redis.set_repl(redis.REPL_ALL)
return redis.set_repl()
return redis.breakpoint()
return redis.debug(1)
return redis.acl_check_cmd('get','a')
return redis.acl_check_cmd('foo','a')
return redis.acl_check_cmd()
return redis.call('echo',0/0)
return redis.call('multi')
return redis.call('select',1)
return loadstring('return 1')()
return {loadstring(string.dump(function() return 1 end))}
return redis.call('get',nil)
return redis.call('get',true)
return redis.error_reply(1)
return redis.error_reply('a','b')
return redis.status_reply(1)
return {err=1}
return {ok={}}
redis.call('set','s','v') return redis.call('incr','s')
return redis.call('lpush','s','v')
local e=redis.pcall('lpush','s','v') return {e.err, tostring(e.ignore_error_stats_update)}
local e=redis.error_reply('foo') local t={} for k,v in pairs(e) do t[#t+1]=k..'='..tostring(v) end return t
local ok,e=pcall(error,'x') return e
local ok,e=pcall(function() error('x') end) return e
local ok,e=pcall(function() local a={} return a.b.c end) return e
local ok,e=pcall(function() return nosuch end) return {tostring(e),type(e)}
local ok,e=pcall(function() newg=1 end) return {tostring(e),type(e)}
local ok,e=pcall(error,{err='x',y=1}) return {type(e)}
local ok,e=xpcall(function() redis.call('foo') end, function(x) return type(x) end) return tostring(e)
return {1,{err='inner thing'},2}
return redis.call('script','load','return 1')
return redis.call('eval','return 1',0)
return redis.call('config','get','maxmemory')
return redis.call('client','id')
return redis.call('object','foo','bar')
return redis.call('object')
return redis.call('time') and 'ok'
return redis.call('debug','sleep',0)
return redis.call('flushall')
return redis.call('shutdown')
return redis.call('auth','x')
return redis.call('hello')
return redis.call('reset')
return redis.call('quit')
return redis.call('role')
return redis.call('watch','a')
return redis.call('exec')
return redis.call('memory','usage','a')
return redis.call('latency','reset')
return redis.call('keys','*')
return redis.call('asking')
return redis.call('readonly')
return string.format('%s %d %5.2f %q', 'a', 3, 1.234, 'x"y')
return tostring(12345678901234567890)
return coroutine.wrap(function() return redis.call('ping') end)()
return coroutine.wrap(function() coroutine.yield(5) end)()
coroutine.yield(1)
local t=setmetatable({},{__index=function() return 5 end}) return t
return unpack({1,2,3})
return _VERSION
return {[1]='a',[2]='b',x='c'}
return redis.call(1)
return nil .. 'x'
return {type(string), type(_G), type(redis), type(cjson.null), type(nil), type()}
local t={} for k in pairs(string) do t[#t+1]=k end table.sort(t) return t
local t={} for k in pairs(table) do t[#t+1]=k end table.sort(t) return t
return {tostring(rawget(_G,'nosuch')), type(rawget(_G,'redis')), type(rawget(_G,'KEYS')), type(next(math))}
return pairs(nil)
return pairs()
return next(1)
return next({},'x')
return rawget({})
return rawget('x',1)
rawset(string,'x',1)
string.x=1
setmetatable(string,{})
return setmetatable({},1)
return setmetatable({})
return setmetatable(1,{})
return setmetatable(setmetatable({},{__metatable=1}),{})
for k,v in pairs({a=1}) do return {k,v} end
return 'multi\r\nline'
return redis.error_reply('ERR multi\r\nline')
error('multi\r\nline')
return string.format('%s', {})
return string.format('%s', nil)
return math.random(0)
return table.concat({1,2,{}})
return print
return require
return redis.nosuch
return 2^53
return 9007199254740993
return 9.3e18
return {map={}}
return {set={a=true}}
return {double='x'}
return {map={a=1},double=3}
return {ok='a',err='b'}
return {set={a=1},map={b=1}}
return {verbatim_string={format='txt',string='a'},big_number='5'}
return {double=5,ok='x'}
local x = 5 x()
local t = nil; t.x = 1
return 5 < 'x'
return {} < {}
return #5
return -{}
for i=1,'x' do end
return ('x'):bad()
return tostring(nosuch)
redis.call('set','a','b') error('after')
return redis.call('set','a')
return redis.call('SET','a','b','foo')
return redis.pcall()
return {pcall(redis.pcall)}
return {pcall(redis.call)}
return string.dump(function() end) ~= nil
return table.getn({1,2})
return select(-1,1,2,3)
return tonumber('0x10')
return tonumber('  12  ')
return tonumber('z',36)
return next({})
return type(next)
return rawequal('a','a')
return {rawget({5},1), rawset({},1,2)[1]}
return string.gsub('hello world','o','0')
return {string.find('hello','l+')}
return {string.match('key=val','(%w+)=(%w+)')}
local t={} for w in string.gmatch('a b c','%a') do t[#t+1]=w end return t
return {math.floor(1.5),math.ceil(1.5),math.max(1,2),math.min(1,2),math.fmod(7,3)}
return {math.abs(-1),math.sqrt(16),math.pow(2,3)}
return math.pi
return {xpcall(function() error('a') end, function(e) return e .. '!' end)}
return redis.call('get', 'k', 'extra')
return redis.sha1hex('')
if redis.call('set','lk','1','nx') then return 1 else return 0 end
if redis.call('set','lk','1','nx') then return 1 else return 0 end
return type(redis.call('set','lk','1','nx'))
return redis.call('hmget','nox','a','b')
return {redis.call('hmget','nox','a','b')[1]}
return redis.call('lpop','nox')
return redis.call('lpop','nox',2)
return redis.call('zadd','zz',1,'a',2.5,'b')
return redis.call('zrange','zz',0,-1,'withscores')
return redis.call('zincrby','zz',1.5,'a')
return tonumber(redis.call('zscore','zz','a'))*2
return redis.call('xadd','st','1-1','f','v')
return redis.call('xrange','st','-','+')
return redis.call('geoadd','g',13.361389,38.115556,'P')
return redis.call('geopos','g','P','Q')
return redis.call('object','encoding','zz')
return redis.call('command','getkeys','get','a')
return redis.call('scan',0,'match','zzq*')
return redis.call('sort','nolist')
return redis.call('expire','zz',100)
return redis.call('ttl','zz')
return redis.call('dbsize') > 0
return redis.call('type','zz')
return redis.call('type','zz').ok
return redis.call('type','zz')['ok'] == 'zset'
""".strip().splitlines()

RESP3_SCRIPTS = r"""
return {double=1.5}
return {map={a=1}}
return {map={[2]={3}}}
return {set={a=1}}
return {set={}}
return nil
return true
return false
return {verbatim_string={format='txt',string='hey'}}
return {verbatim_string={format='txtlong',string='hey'}}
return {big_number='12345678'}
return {big_number='123\r\n45678'}
return {big_number='5',map={a=1}}
return {verbatim_string={format='txt',string='a'},set={a=1}}
redis.setresp(3) return true
redis.setresp(3) return {true,false,nil}
redis.setresp(3) return redis.call('hgetall','h')
return redis.call('hgetall','h')
redis.setresp(3) return redis.call('get','nox')
return redis.call('get','nox')
redis.setresp(3) return redis.call('zscore','z','m')
return redis.call('zscore','z','m')
redis.setresp(3) return redis.call('zrange','z',0,-1,'withscores')
redis.setresp(3) return redis.call('debug','protocol','bignum')
redis.setresp(3) local x = redis.call('hgetall','h') return x.map.f
redis.setresp(3) return {type(redis.call('get','nox')), type(redis.call('smembers','s').set)}
""".strip().splitlines()

COMMANDS: list[list[bytes]] = [
    [b"EVAL", b"return 1"],
    [b"EVAL", b"return 1", b"x"],
    [b"EVAL", b"return 1", b"-1"],
    [b"EVAL", b"return 1", b"2", b"a"],
    [b"EVAL", b"return {KEYS[1],KEYS[2],ARGV[1],#ARGV}", b"2", b"a", b"b", b"c", b"d"],
    [b"EVALSHA", b"abc", b"0"],
    [b"EVALSHA", b"abc", b"x"],
    [b"EVALSHA", b"f" * 40, b"0"],
    [b"EVALSHA", b"f" * 40, b"x"],
    [b"SCRIPT", b"LOAD", b"return 5"],
    [b"EVALSHA", b"4ca238f611c9d0ae4e9a75a5dbac22aedc1e4428", b"0"],
    [b"EVALSHA", b"4CA238F611C9D0AE4E9A75A5DBAC22AEDC1E4428", b"0"],
    [b"SCRIPT", b"EXISTS"],
    [b"SCRIPT", b"EXISTS", b"4CA238F611C9D0AE4E9A75A5DBAC22AEDC1E4428", b"b"],
    [b"SCRIPT", b"FLUSH", b"X"],
    [b"SCRIPT", b"FLUSH", b"ASYNC", b"x"],
    [b"SCRIPT", b"FLUSH", b"ASYNC"],
    [b"SCRIPT", b"EXISTS", b"4ca238f611c9d0ae4e9a75a5dbac22aedc1e4428"],
    [b"SCRIPT", b"DEBUG", b"NO"],
    [b"SCRIPT", b"DEBUG", b"X"],
    [b"SCRIPT", b"LOAD", b"x x"],
    [b"SCRIPT", b"FOO"],
    [b"EVAL", b"#!lua\nreturn 1", b"0"],
    [b"EVAL", b"#!lua\nreturn x", b"0"],
    [b"EVAL", b"#!lua flags=no-writes\nreturn redis.call('set','a','b')", b"0"],
    [b"EVAL", b"#!lua flags=no-writes,allow-stale\nreturn redis.call('get','a')", b"0"],
    [b"EVAL", b"#!lua flags=no-cluster,allow-oom,allow-cross-slot-keys\nreturn 1", b"0"],
    [b"EVAL", b"#!lua flags=xx\nreturn 1", b"0"],
    [b"EVAL", b"#!lua name=xx\nreturn 1", b"0"],
    [b"EVAL", b"#!lua flags\nreturn 1", b"0"],
    [b"EVAL", b"#!lua flags=\nreturn 1", b"0"],
    [b"EVAL", b"#!lua", b"0"],
    [b"EVAL", b"#!py\nreturn 1", b"0"],
    [b"EVAL", b"\x1bLuaQ", b"0"],
    [b"EVAL_RO", b"return redis.call('set','a','b')", b"0"],
    [b"EVAL_RO", b"return redis.call('get','a')", b"0"],
    [b"EVAL_RO", b"#!lua\nreturn redis.call('get','a')", b"0"],
    [b"EVAL_RO", b"#!lua flags=no-writes\nreturn redis.call('get','a')", b"0"],
    [b"EVALSHA_RO", b"f" * 40, b"0"],
    [b"EVAL", b"redis.call('select',3) redis.call('set','in3','x') return redis.call('exists','in3')", b"0"],
    [b"EXISTS", b"in3"],
]


def test_scripts_answer_as_a_real_servers(ours: Ours, theirs: Wire) -> None:
    compare_exactly(ours, theirs, *[[b"EVAL", script.encode(), b"0"] for script in SCRIPTS])


@pytest.mark.parametrize("resp", [b"2", b"3"])
def test_values_travel_in_both_protocols(ours: Ours, theirs: Wire, resp: bytes) -> None:
    for words in (
        [b"HELLO", resp],
        [b"HSET", b"h", b"f", b"v"],
        [b"ZADD", b"z", b"1.5", b"m"],
        [b"SADD", b"s", b"m"],
    ):
        ours.call(*words)
        theirs.call(*words)
    compare_exactly(ours, theirs, *[[b"EVAL", script.encode(), b"0"] for script in RESP3_SCRIPTS])


def test_a_line_end_in_an_error_does_not_split_the_reply(ours: Ours) -> None:
    assert ours.call(b"EVAL", rb"error('multi\r\nline')", b"0").startswith(
        b"-ERR user_script:1: multi  line "
    )


def test_commands_about_scripts_answer_as_a_real_servers(ours: Ours, theirs: Wire) -> None:
    compare_exactly(ours, theirs, *COMMANDS)


@pytest.mark.parametrize(
    ("filled", "command", "taken"),
    [
        ("RPUSH l a", "BLPOP l 0", b"*2\r\n$1\r\nl\r\n$1\r\na\r\n"),
        ("RPUSH l a", "BRPOP l 0", b"*2\r\n$1\r\nl\r\n$1\r\na\r\n"),
        ("RPUSH l a", "BLMOVE l m LEFT LEFT 0", b"$1\r\na\r\n"),
        ("RPUSH l a", "BRPOPLPUSH l m 0", b"$1\r\na\r\n"),
        ("RPUSH l a", "BLMPOP 0 1 l LEFT", b"*2\r\n$1\r\nl\r\n*1\r\n$1\r\na\r\n"),
        ("ZADD z 1 a", "BZPOPMIN z 0", b"*3\r\n$1\r\nz\r\n$1\r\na\r\n$1\r\n1\r\n"),
        ("ZADD z 1 a", "BZPOPMAX z 0", b"*3\r\n$1\r\nz\r\n$1\r\na\r\n$1\r\n1\r\n"),
        ("ZADD z 1 a", "BZMPOP 0 1 z MIN", b"*2\r\n$1\r\nz\r\n*1\r\n*2\r\n$1\r\na\r\n$1\r\n1\r\n"),
    ],
)
def test_a_script_waits_for_nothing(ours: Ours, filled: str, command: str, taken: bytes) -> None:
    """As in Redis 7.2; 7.0 still refuses most of these."""
    call = [b"EVAL", b"return redis.call(unpack(ARGV))", b"0", *command.encode().split()]
    assert ours.call(*call) == b"$-1\r\n"
    ours.call(*filled.encode().split())
    assert ours.call(*call) == taken
    assert ours.call(*call) == b"$-1\r\n"


def test_redis_log_writes_one_line(ours: Ours, caplog: pytest.LogCaptureFixture) -> None:
    ours.call(b"EVAL", b"redis.log(3, 'took', 5, {}, 'ms') redis.log(ARGV[1], 'done')", b"0", b"3")
    assert caplog.messages == ["script: took 5 ms", "script: done"]
