<?php
// phpredis: sessions with their lock, pipelines, WATCH, scripts and a scan.
require __DIR__ . '/common.php';

ini_set('session.save_handler', 'redis');
ini_set('session.save_path', 'tcp://' . HOST . ':' . PORT . '?database=' . DATABASE);
ini_set('session.use_cookies', '0');
ini_set('redis.session.locking_enabled', '1');
session_id('visitor');
foreach ([1, 2] as $visit) {
    session_start();
    $_SESSION['visits'] = ($_SESSION['visits'] ?? 0) + 1;
    same($visit, $_SESSION['visits']);
    session_write_close();
}

$redis = connected();
$pipeline = $redis->pipeline();
foreach (range(1, 500) as $number) {
    $pipeline->set("key:$number", $number);
}
same(array_fill(0, 500, true), $pipeline->exec());
same(['1', '500', false], $redis->mget(['key:1', 'key:500', 'none']));
$redis->watch('key:1');
connected()->incr('key:1');
same(false, $redis->multi()->incr('key:1')->exec());
same([3, 3], $redis->multi()->incr('key:1')->incr('key:2')->exec());
same('3', $redis->evalSha($redis->script('load', "return redis.call('GET', KEYS[1])"), ['key:1'], 1));
$redis->setOption(Redis::OPT_SCAN, Redis::SCAN_RETRY);
for ($cursor = null, $found = []; $keys = $redis->scan($cursor, 'key:*', 100);) {
    $found = [...$found, ...$keys];
}
same(500, count(array_unique($found)));
