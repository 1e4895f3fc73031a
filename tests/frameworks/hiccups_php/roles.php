<?php
// phpredis with its default settings, and a process for each role. See lost_machine/roles.py.
const PAUSE_US = 200_000;
const BLOCK_S = 2;

// The library leaves it to the application to ask one Sentinel after another.
function master(array $seeds): array
{
    foreach ($seeds as [$host, $port]) {
        try {
            $sentinel = version_compare(phpversion('redis'), '6', '<')
                ? new RedisSentinel($host, (int) $port)
                : new RedisSentinel(['host' => $host, 'port' => (int) $port]);
            if ($address = $sentinel->getMasterAddrByName('mymaster')) {
                return $address;
            }
        } catch (RedisException $error) {
            fwrite(STDERR, "$host:$port {$error->getMessage()}\n");
        }
    }
    throw new RedisException('no Sentinel names a master');
}

function produce(Redis $redis, string $key): void
{
    $now = (string) (int) (microtime(true) * 1000);
    if ($redis->rPush($key, $now) === false || $redis->publish($key, $now) === false) {
        throw new RedisException((string) $redis->getLastError());
    }
    echo "$key producer $now\n";
    usleep(PAUSE_US);
}

function work(Redis $redis, string $key): void
{
    if ($job = $redis->blPop([$key], BLOCK_S)) {
        echo "$key worker $job[1]\n";
    }
}

function listen(Redis $redis, string $key): void
{
    $redis->subscribe([$key], function ($redis, $channel, $text) {
        echo "$channel subscriber $text\n";
    });
}

function repeat(string $role, string $key, string $mode, string $addresses): never
{
    $seeds = array_map(fn ($each) => explode(':', $each), explode(',', $addresses));
    while (true) {
        try {
            [$host, $port] = $mode === 'sentinel' ? master($seeds) : $seeds[0];
            $redis = new Redis();
            $redis->connect($host, (int) $port);
            while (true) {
                $role($redis, $key);
            }
        } catch (RedisException $error) {
            fwrite(STDERR, "$key $role {$error->getMessage()}\n");
            usleep(PAUSE_US);
        }
    }
}

ini_set('display_errors', 'stderr');
foreach (array_chunk(array_slice($argv, 1), 3) as $entrance) {
    foreach (['produce', 'work', 'listen'] as $role) {
        if (pcntl_fork() === 0) {
            repeat($role, ...$entrance);
        }
    }
}
pcntl_wait($status);
