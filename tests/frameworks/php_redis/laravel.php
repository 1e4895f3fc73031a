<?php
// Laravel: a queue with delayed and released jobs.
require __DIR__ . '/common.php';
foreach (['Container', 'Redis', 'Queue'] as $part) {
    require_once "Illuminate/$part/autoload.php";
}

$container = new Illuminate\Container\Container();
$server = ['default' => ['host' => HOST, 'port' => PORT, 'database' => DATABASE]];
$redis = new Illuminate\Redis\RedisManager($container, 'phpredis', $server);
$queue = new Illuminate\Queue\RedisQueue($redis, 'default', 'default', 60, 1);
$queue->setContainer($container);
$queue->push('Send', ['to' => 'ann']);
$queue->later(600, 'Send', ['to' => 'bob']);
$queue->pop()->release(0);
$job = $queue->pop();
same([['to' => 'ann'], 2], [$job->payload()['data'], $job->attempts()]);
$job->delete();
same([null, 1], [$queue->pop(), $queue->size()]);
