# ruff: noqa: E501 (each script stands in one line)
"""What the libraries of scripts make of values: the same bytes as a real redis-server's."""

import random

import pytest

from tests.fuzz.scripts import pattern_call
from tests.support.oracle import Ours, Wire, compare_exactly

pytestmark = pytest.mark.oracle

SCRIPTS = r"""
return {unpack({1,2,3}, 2), unpack({1,2,3}, -1, 1), unpack({}, 3, 2)}
return {unpack({1,2,3}, 1, 8000)}
return unpack()
return unpack({}, 'x')
local t = {1,2,3} table.insert(t, 4) table.insert(t, 1, 0) table.insert(t, 9, 9) table.insert(t, -1, 7) return cjson.encode(t)
return table.insert({})
return table.insert({}, 1, 2, 3)
return table.insert(nil, 1)
local t = {1,2,3,4} return {table.remove(t), table.remove(t, 1), select('#', table.remove(t, 7)), select('#', table.remove({})), t}
local t = {'b', 'a', 'C', ''} table.sort(t) return t
return table.sort({1, 'a', 2})
return table.sort({1, 2}, 5)
local n = 0 return {table.foreach({a=1, b=2}, function(k, v) n = n + v end) or n, table.foreachi({5, 6}, function(i, v) if i == 2 then return v end end)}
return table.foreach({}, 1)
local c = coroutine.create(function(a) return coroutine.yield(a, 2) end) return {{coroutine.resume(c, 1)}, {coroutine.resume(c, 3)}, {coroutine.resume(c)}}
local c c = coroutine.create(function() return {coroutine.resume(c)}, coroutine.wrap(function() return {coroutine.resume(c)} end)() end) return {coroutine.resume(c)}
local c = coroutine.wrap(function() error('x') end) return {{pcall(c)}, {pcall(c)}}
return coroutine.wrap(function() error(7) end)()
return coroutine.resume(1)
return coroutine.wrap(type)
return {coroutine.resume(coroutine.create(function() return pcall(coroutine.yield) end))}
return {select(2, loadstring('x x')), select(2, loadstring('(', '=name')), loadstring('return 1')()}
return {string.find(12345, 34), string.gsub(123, 9, 1), string.gfind('ab', '.')()}
return string.gsub('a')
return string.find()
local t = {} for i = 1, 20 do t[('k'):rep(50) .. i] = i end return cjson.encode(t)
return {redis.error_reply('E x\r\n').err, redis.error_reply('x\n').err, redis.error_reply('\n').err}
return {{ok = 'a'}, {double = 1.5}, {big_number = '1'}, {verbatim_string = {string = 'a'}, 7}, {map = {a = {set = {b = 1}}}}, {err = 'E e'}, 8}
return cmsgpack.unpack('\129\192\2')
return cjson.decode('""')
return cmsgpack.unpack('')
return {cmsgpack.unpack(cmsgpack.pack(1,2,'a',{1,2},{a=1},true,nil,5))}
return cmsgpack.pack()
return cmsgpack.unpack()
return cmsgpack.unpack(5)
return cmsgpack.unpack('\196\1a')
return cmsgpack.unpack('\193')
return cmsgpack.unpack('\212\1\2')
return cmsgpack.unpack('\217')
return cmsgpack.unpack('\162a')
return cmsgpack.unpack('\146\1')
return {cmsgpack.unpack_one('\1\2\3')}
return {cmsgpack.unpack_one('\1\2\3',1)}
return {cmsgpack.unpack_one('\1\2\3',2)}
return {cmsgpack.unpack_one('\1\2\3',3)}
return {cmsgpack.unpack_one('\1\2\3',4)}
return {cmsgpack.unpack_one('\1\2\3',-1)}
return {cmsgpack.unpack_limit('\1\2\3',2)}
return {cmsgpack.unpack_limit('\1\2\3',2,1)}
return {cmsgpack.unpack_limit('\1\2\3',0)}
return {cmsgpack.unpack_limit('\1\2\3',-1)}
return {cmsgpack.unpack_limit('\1\2\3')}
return {cmsgpack.unpack_limit('\1\2\3',9)}
return cmsgpack.pack(1.5)
return cmsgpack.pack(0.1,1e300,-1e300,1/0,-1/0)
return cmsgpack.pack(0/0)
return cmsgpack.pack(127,128,255,256,65535,65536,4294967295,4294967296,2^53,2^62,2^63,2^64)
return cmsgpack.pack(-1,-32,-33,-128,-129,-32768,-32769,-2147483648,-2147483649,-2^53,-2^63,-2^64)
return cmsgpack.pack({})
return cmsgpack.pack({1,2,nil,4})
return cmsgpack.pack({[1]=1,[3]=3})
return cmsgpack.pack({[0]=1})
return cmsgpack.pack({[1.5]=1})
return cmsgpack.pack({a={b={c=1}}})
return cmsgpack.pack(('x'):rep(31),('x'):rep(32),('x'):rep(255),('x'):rep(256))
local t={} for i=1,16 do t[i]=i end return cmsgpack.pack(t)
local t={} for i=1,70000 do t[i]=1 end return redis.sha1hex(cmsgpack.pack(t))
local t={} for i=1,20 do t['k'..i]=i end return cmsgpack.pack(t)
local t={} for i=1,16 do t['k'..i]=i end return cmsgpack.pack(t)
local t={1} for i=1,20 do t={t} end return cmsgpack.pack(t)
return cmsgpack.pack(function() end, redis.call)
return cmsgpack.pack(cjson.null)
return cmsgpack.unpack(cmsgpack.pack(2^64-1))
return tostring(cmsgpack.unpack('\207\255\255\255\255\255\255\255\255'))
return tostring(cmsgpack.unpack('\211\255\255\255\255\255\255\255\255'))
return tostring(cmsgpack.unpack('\202\63\192\0\0'))
return cmsgpack.unpack('\221\255\255\255\255')
return cmsgpack.unpack('\223\255\255\255\255')
return cmsgpack.unpack(('\145'):rep(300)..'\1')
return cmsgpack.unpack('\129\192\1')
return bit.tobit(0xffffffff)
return {bit.tobit(1.5),bit.tobit(2.5),bit.tobit(-1.5),bit.tobit(2^32+5),bit.tobit(2^40)}
return {bit.bnot(0),bit.band(0xff,0x0f),bit.bor(1,2,4),bit.bxor(5,1)}
return {bit.lshift(1,31),bit.rshift(-1,4),bit.arshift(-256,4),bit.rol(0x12345678,12),bit.ror(0x12345678,12),bit.lshift(1,33),bit.rol(1,0)}
return {bit.bswap(0x12345678),bit.tohex(255),bit.tohex(255,4),bit.tohex(255,-4),bit.tohex(-1,0),bit.tohex(-1,20),bit.tohex(1,-20)}
return bit.band()
return bit.band('x')
return bit.band('7',3)
return bit.band(7,nil)
return bit.tohex()
return bit.tohex(1,'x')
return bit.lshift(1)
return struct.pack('HH',1,2)
return struct.pack('>HHlLb',1,2,3,4,-5)
return struct.pack('>i3',5)
return struct.pack('i0',5)
return struct.pack('i33',5)
return struct.pack('>I8i8',2^40,-2^40)
return struct.pack('>i16I16',-2,2^40)
return struct.pack('s','hello')
return struct.pack('c3','hello')
return struct.pack('c0','hello')
return struct.pack('c9','hello')
return struct.pack('>df',1.5,2.5)
return struct.pack('<df',1.5,2.5)
return struct.pack('!4bi',1,2)
return struct.pack('!bd',1,2)
return struct.pack('!3bd',1,2)
return struct.pack('bxxb',1,2)
return struct.pack('b b',1,2)
return struct.pack('z',1,2)
return struct.pack('b')
return struct.pack('b','x')
return struct.pack()
return struct.pack('T',5)
return struct.pack('b',300)
return struct.pack('b',1.9)
return struct.pack('B',-1.9)
return {struct.unpack('HH','\1\0\2\0')}
return {struct.unpack('>HH','\1\0\2\0')}
return {struct.unpack('HH','\1\0\2')}
return {struct.unpack('s','abc\0def')}
return {struct.unpack('s','abc')}
return {struct.unpack('bc0','\2abc')}
return {struct.unpack('c0','\2abc')}
return {struct.unpack('sc0','abc\0')}
return {struct.unpack('bc0','\9abc')}
return {struct.unpack('c2','abc')}
return {struct.unpack('b','abc',2)}
return {struct.unpack('b','abc',4)}
return {struct.unpack('b','abc',0)}
return {struct.unpack('b','abc',-1)}
return {struct.unpack('bB','\255\255')}
return {struct.unpack('>i3I3','\255\255\255\255\255\255')}
local a,b,c=struct.unpack('>df','\63\248\0\0\0\0\0\0\64\32\0\0') return {tostring(a),tostring(b),c}
return {struct.unpack('!4bi','\1\0\0\0\2\0\0\0')}
return {struct.unpack('xb','\1\2')}
return {struct.size('HHi3d'),struct.size('!8bd'),struct.size('c5'),struct.size('')}
return struct.size('s')
return struct.size('c0')
return struct.size('c2147483647c2147483647')
return struct.size('c99999999999')
return struct.unpack('c99999999999','x')
return struct.unpack('i99999999999','x')
return struct.pack('l',2^53)
return struct.pack('L',2^63)
return struct.pack('I4',-1)
return cjson.encode({1,2,3})
local own = cjson.new() own.encode_number_precision(3) return own.encode(3.14159) .. cjson.encode(3.14159)
return cjson.encode({})
return cjson.encode({a=1})
return cjson.encode({a={b={1,{}}},c='x'})
return cjson.encode({1,2,nil,4})
return cjson.encode({[1]=1,[20]=2})
return cjson.encode({[1]=1,[2]=2,[3]=3,[4]=4,[12]=2})
return cjson.encode({[0]=1})
return cjson.encode({[1.5]=1})
return cjson.encode({[-1]=1})
return cjson.encode({[true]=1})
return cjson.encode({1,x=2})
return cjson.encode('a"b\\c/d\n\r\t\b\f\1\127\200')
return cjson.encode(1.5)..cjson.encode(1e15)..cjson.encode(123456789012345678)..cjson.encode(0.1)..cjson.encode(1/3)
return cjson.encode(-0.0)
return cjson.encode(0/0)
return cjson.encode(1/0)
return cjson.encode({1/0})
return cjson.encode(nil)
return cjson.encode(cjson.null)
return cjson.encode(true)..cjson.encode(false)
return cjson.encode(function() end)
return cjson.encode({f=function() end})
return cjson.encode()
return cjson.encode(1,2)
return cjson.encode(coroutine.create(function() end))
local t={} for i=1,999 do t={t} end return #cjson.encode(t)
local t={} for i=1,1001 do t={t} end return cjson.encode(t)
local t={} t[1]=t return cjson.encode(t)
local t={} for i=1,20 do t['k'..i]=i end return cjson.encode(t)
return cjson.decode('{"a":1,"b":[1,2,{"c":null}]}').b[2]
return cjson.decode('[1,2,3]')
return cjson.decode('"abc"')
return cjson.decode('5')
return tostring(cjson.decode('null'))
return cjson.decode('null') == cjson.null
return cjson.decode('true')
return cjson.decode('')
return cjson.decode(' ')
return cjson.decode('x')
return cjson.decode('[1,2')
return cjson.decode('[1 2]')
return cjson.decode('[1,]')
return cjson.decode('[,1]')
return cjson.decode('{"a"}')
return cjson.decode('{"a":}')
return cjson.decode('{a:1}')
return cjson.decode('{"a":1,}')
return cjson.decode('{"a":1')
return cjson.decode('{"a":1 "b"}')
return cjson.decode('{1:1}')
return cjson.decode('[1]x')
return cjson.decode('[1] [2]')
return cjson.decode('"abc')
return cjson.decode('"a\nb"')
return cjson.decode('"\\n\\t\\r\\b\\f\\/\\\\\\""')
return cjson.decode('"\\u0041\\u00e9\\u20ac\\ud83d\\ude00"')
return cjson.decode('"\\ud83d"')
return cjson.decode('"\\ud83dx"')
return cjson.decode('"\\ud83d\\u0041"')
return cjson.decode('"\\ude00"')
return cjson.decode('"\\u00"')
return cjson.decode('"\\uzzzz"')
return cjson.decode('"\\x"')
return #cjson.decode('"\\u0000"')
return tostring(cjson.decode('1.5e3'))..tostring(cjson.decode('-0.5'))..tostring(cjson.decode('1E5'))
return cjson.decode('01')
return cjson.decode('-01')
return cjson.decode('+1')
return cjson.decode('.5')
return tostring(cjson.decode('1.'))
return tostring(cjson.decode('-'))
return tostring(cjson.decode('1e'))
return tostring(cjson.decode('0x10'))
return tostring(cjson.decode('NaN'))
return tostring(cjson.decode('nan'))
return tostring(cjson.decode('Infinity'))
return tostring(cjson.decode('-inf'))
return tostring(cjson.decode('-Infinity'))
return tostring(cjson.decode('inf'))
return tostring(cjson.decode('1e999'))
return cjson.decode('nul')
return cjson.decode('nullx')
return cjson.decode('truex')
return cjson.decode('tru')
return cjson.decode('\0\0')
return cjson.decode('a\0')
return cjson.decode('[1\0]')
return cjson.decode('"a\0b"')
return cjson.decode(5)
return cjson.decode()
return cjson.decode(nil)
return cjson.decode('1','2')
return type(cjson.decode(('['):rep(1000)..(']'):rep(1000)))
return type(cjson.decode(('['):rep(1001)..(']'):rep(1001)))
return type(cjson.decode(('['):rep(100000)))
return cjson.decode('{"a":1,"a":2}').a
return cjson.decode('{"1":1}')['1']
return cjson.decode('[\t1 ,\n2\r]')
return cjson.decode('[1,\v2]')
return cjson.decode('[[1],[2]]')
return #cjson.decode('[1,null,3]')
return cjson.encode(cjson.decode('[1,null,3]'))
return cjson.encode(cjson.decode('{}'))
return cjson.encode(cjson.decode('[]'))
return {cjson.encode_sparse_array()}
return {cjson.encode_max_depth()}
return {cjson.decode_max_depth()}
return {cjson.encode_number_precision()}
return {cjson.encode_keep_buffer()}
return {cjson.encode_invalid_numbers()}
return {cjson.decode_invalid_numbers()}
return {cjson.encode_sparse_array(1,2,10)}
return {cjson.encode_sparse_array(true,-1)}
return {cjson.encode_max_depth(0)}
return {cjson.encode_max_depth('x')}
return {cjson.encode_number_precision(17)}
return {cjson.encode_number_precision(0)}
return {cjson.encode_invalid_numbers('x')}
return cjson.decode('01')
return {cjson.decode_invalid_numbers(1)}
return type(cjson.new().encode)
return cjson.new().encode({1})
return cjson.encode(setmetatable({},{__index=function() return 5 end}))
return cjson.decode('1 ')
return cjson.decode(' [ ] ')
return cjson.decode('\239\187\191[1]')
return cjson.decode('["\200\201"]')
return cjson.decode('12345678901234567890')
return tostring(cjson.decode('1.0'))
return tostring(cjson.decode('1-2'))
return tostring(cjson.decode('[1-2]'))
return tostring(cjson.decode('i'))
return tostring(cjson.decode('-x'))
return tostring(cjson.decode('[tru]'))
return tostring(cjson.decode(']'))
return tostring(cjson.decode('}'))
return tostring(cjson.decode(':'))
return tostring(cjson.decode('{"a",1}'))
return tostring(cjson.decode('["a":1]'))
return tostring(cjson.decode('{"a":1]'))
return tostring(cjson.decode('{[]:1}'))
return tostring(cjson.decode('{null:1}'))
return tostring(cjson.decode('{true:1}'))
cjson.encode_max_depth(5) local r = {pcall(cjson.encode, {{{{{{1}}}}}})} cjson.encode_max_depth(1000) return r[2]
cjson.decode_max_depth(3) local r = {pcall(cjson.decode, '[[[[1]]]]')} cjson.decode_max_depth(1000) return r[2]
cjson.encode_number_precision(3) local r = cjson.encode(1/3) cjson.encode_number_precision(14) return r
cjson.encode_invalid_numbers(true) local r = cjson.encode({0/0,1/0,-1/0}) cjson.encode_invalid_numbers(false) return r
cjson.encode_invalid_numbers('null') local r = cjson.encode({0/0,1/0}) cjson.encode_invalid_numbers(false) return r
cjson.decode_invalid_numbers(false) local r = {pcall(cjson.decode, '0x10')} cjson.decode_invalid_numbers(true) return r[2]
cjson.encode_sparse_array(true,3,5) local r = cjson.encode({[1]=1,[200]=2}) cjson.encode_sparse_array(false,2,10) return r
""".strip().splitlines()


def test_libraries_answer_as_a_real_servers(ours: Ours, theirs: Wire) -> None:
    for script in SCRIPTS:
        command = [b"EVAL", script.encode(), b"0"]
        compare_exactly(ours, theirs, command)


def test_a_script_cannot_change_the_libraries_of_others(ours: Ours) -> None:
    """In a real server what one script sets in cjson stays so for all."""
    ours.call(b"EVAL", b"cjson.encode_number_precision(3) cjson.decode_max_depth(1)", b"0")
    assert ours.value(b"EVAL", b"return cjson.encode(1/3)", b"0") == b"0.33333333333333"
    assert ours.value(b"EVAL", b"return cjson.decode('[[5]]')[1][1]", b"0") == 5


@pytest.mark.extended
def test_patterns_match_as_a_real_servers(ours: Ours, theirs: Wire) -> None:
    chance = random.Random(1)
    for _ in range(3000):
        command = [
            b"EVAL",
            f"return {{pcall(function() return {{{pattern_call(chance)}}} end)}}".encode(),
            b"0",
        ]
        compare_exactly(ours, theirs, command)


@pytest.mark.parametrize("order", ["a[1] < b[1]", "a[1] <= b[1]", "true", "#seen % 3 == 0"])
def test_sort_compares_in_a_real_servers_order(ours: Ours, theirs: Wire, order: str) -> None:
    chance = random.Random(order)
    for count in [*range(12), 50, 300]:
        items = ", ".join(f"{{{chance.randrange(5)}, {number}}}" for number in range(count))
        script = f"local t, seen = {{{items}}}, {{}} return {{t, seen, pcall(table.sort, t, function(a, b) seen[#seen + 1] = {{a, b}} return {order} end)}}"
        command = [b"EVAL", script.encode(), b"0"]
        compare_exactly(ours, theirs, command)
