<?php
// Predis: pipelines, a transaction with check and set, a scan and pub/sub.
require __DIR__ . '/common.php';
require 'Predis/Autoloader.php';
Predis\Autoloader::register();
error_reporting(E_ALL & ~E_DEPRECATED);

$server = ['host' => HOST, 'port' => PORT, 'database' => DATABASE];
[$client, $listener] = [new Predis\Client($server), new Predis\Client($server)];
$client->pipeline(fn ($pipe) => array_map(fn ($number) => $pipe->set("key:$number", $number), range(1, 500)));
same([7], $client->transaction(['cas' => true, 'watch' => 'key:3'], function ($transaction) {
    $value = $transaction->get('key:3');
    $transaction->multi();
    $transaction->incrby('key:4', $value);
}));
$keys = iterator_to_array(new Predis\Collection\Iterator\Keyspace($client, 'key:*'), false);
same(500, count(array_unique($keys)));

$messages = $listener->pubSubLoop(['subscribe' => 'news']);
same('subscribe', $messages->current()->kind);
same(1, $client->publish('news', 'rain'));
same('rain', $messages->current()->payload);
