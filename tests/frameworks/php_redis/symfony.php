<?php
// Symfony's cache: computed values, clearing a namespace, and tags.
require __DIR__ . '/common.php';
require 'Symfony/Component/Cache/autoload.php';

use Symfony\Component\Cache\Adapter\RedisAdapter;
use Symfony\Component\Cache\Adapter\RedisTagAwareAdapter;

$redis = RedisAdapter::createConnection('redis://' . HOST . ':' . PORT . '/' . DATABASE);
[$cache, $other] = [new RedisAdapter($redis, 'pages', 600), new RedisAdapter($redis, 'other')];
foreach ([$cache, $other] as $each) {
    same('first', $each->get('home', fn () => 'first'));
    same('first', $each->get('home', fn () => 'second'));
}
same(true, $cache->clear());
same([false, true], [$cache->hasItem('home'), $other->hasItem('home')]);

// This adapter saves nothing under a policy that may evict its sets of tags.
$policy = $redis->config('GET', 'maxmemory-policy')['maxmemory-policy'];
$redis->config('SET', 'maxmemory-policy', 'volatile-lru');
usleep(200000); // a proxy's INFO is up to 100 ms old
try {
    $tagged = new RedisTagAwareAdapter($redis, 'tagged');
    foreach (['a' => 'red', 'b' => 'red', 'c' => 'blue'] as $key => $tag) {
        same(true, $tagged->save($tagged->getItem($key)->set($key)->tag($tag)));
    }
    same(true, $tagged->invalidateTags(['red']));
    same([false, false, true], array_map([$tagged, 'hasItem'], ['a', 'b', 'c']));
} finally {
    $redis->config('SET', 'maxmemory-policy', $policy);
}
