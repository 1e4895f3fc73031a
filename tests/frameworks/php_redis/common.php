<?php
// Where the server is, and what every job needs to say that something is wrong.
const HOST = '127.0.0.1';
define('PORT', (int) getenv('REDIS_PORT'));
define('DATABASE', (int) getenv('REDIS_DATABASE'));

function same($wanted, $found): void
{
    if ($wanted !== $found) {
        throw new Exception('wanted ' . var_export($wanted, true) . ', found ' . var_export($found, true));
    }
}

function connected(): Redis
{
    $redis = new Redis();
    $redis->connect(HOST, PORT);
    $redis->select(DATABASE);
    return $redis;
}
