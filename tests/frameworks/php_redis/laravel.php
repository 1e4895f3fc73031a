<?php
// Laravel: the cache with tags and locks, and a queue with delayed and released jobs.
require __DIR__ . '/common.php';
foreach (['Container', 'Redis', 'Cache', 'Queue'] as $part) {
    require_once "Illuminate/$part/autoload.php";
}

$container = new Illuminate\Container\Container();
$server = ['default' => ['host' => HOST, 'port' => PORT, 'database' => DATABASE]];
$redis = new Illuminate\Redis\RedisManager($container, 'phpredis', $server);
$cache = new Illuminate\Cache\Repository(new Illuminate\Cache\RedisStore($redis, 'app'));
same('first', $cache->remember('home', 600, fn () => 'first'));
same('first', $cache->remember('home', 600, fn () => 'second'));
$cache->putMany(['a' => 'x', 'b' => 'y'], 600);
same(['a' => 'x', 'b' => 'y', 'c' => null], $cache->many(['a', 'b', 'c']));
$cache->tags(['people'])->put('ann', 'x', 600);
same('x', $cache->tags(['people'])->get('ann'));
$cache->tags(['people'])->flush();
same(null, $cache->tags(['people'])->get('ann'));
$lock = $cache->lock('report', 600);
same([true, false, true], [$lock->get(), $cache->lock('report', 600)->get(), $lock->release()]);

$queue = new Illuminate\Queue\RedisQueue($redis, 'default', 'default', 60, 1);
$queue->setContainer($container);
$queue->push('Send', ['to' => 'ann']);
$queue->later(600, 'Send', ['to' => 'bob']);
$queue->pop()->release(0);
$job = $queue->pop();
same([['to' => 'ann'], 2], [$job->payload()['data'], $job->attempts()]);
$job->delete();
same([null, 1], [$queue->pop(), $queue->size()]);
