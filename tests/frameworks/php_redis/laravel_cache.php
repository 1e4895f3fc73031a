<?php
// Laravel: each method of the cache, its locks, its rate limiter and its tags, with keys of many slots.
require __DIR__ . '/common.php';
foreach (['Container', 'Redis', 'Cache'] as $part) {
    require_once "Illuminate/$part/autoload.php";
}

function useValues($cache): void
{
    same([true, true, true], [$cache->put('a', 'x', 600), $cache->set('b', 'y'), $cache->forever('c', 'z')]);
    same(['x', true, false], [$cache->get('a'), $cache->has('b'), $cache->missing('c')]);
    same([false, true], [$cache->add('a', 'other', 600), $cache->add('d', 'new', 600)]);
    same(['new', null], [$cache->pull('d'), $cache->get('d')]);
    same([true, true, false], [$cache->forget('a'), $cache->delete('b'), $cache->has('a')]);
    same('first', $cache->remember('home', 600, fn () => 'first'));
    same('first', $cache->rememberForever('home', fn () => 'second'));
    same('third', $cache->sear('about', fn () => 'third'));
    $cache->increment('visits', 5);
    $cache->decrement('visits', 2);
    same(3, (int) $cache->get('visits'));
    $cache['e'] = 'x';
    same([true, 'x'], [isset($cache['e']), $cache['e']]);
    unset($cache['e']);
    same(false, isset($cache['e']));
}

function useBatches($cache): void
{
    $names = array_map(fn ($number) => "page:$number", range(1, 200));
    $pages = array_combine($names, $names);
    foreach ([['putMany', 600], ['putMany', null], ['setMultiple', 600]] as [$method, $seconds]) {
        $cache->$method($pages, $seconds);
        same($pages + ['none' => null], $cache->many([...$names, 'none']));
        same($pages, $cache->getMultiple($names));
        same(true, $cache->deleteMultiple($names));
        same([], array_filter($cache->many($names)));
    }
}

function useLocks($cache): void
{
    $lock = $cache->lock('report', 600);
    same([true, false], [$lock->get(), $cache->lock('report', 600)->acquire()]);
    same(true, $cache->restoreLock('report', $lock->owner())->release());
    same(true, $lock->block(1));
    $cache->lock('report')->forceRelease();
    same('done', $lock->get(fn () => 'done'));
}

function useLimiter($cache): void
{
    $limiter = new Illuminate\Cache\RateLimiter($cache);
    same([true, 2], [$limiter->attempt('login', 2, fn () => true, 600), $limiter->hit('login', 600)]);
    same([true, 1], [$limiter->tooManyAttempts('login', 2), $limiter->remaining('login', 3)]);
    same(true, $limiter->availableIn('login') > 0);
    $limiter->clear('login');
    same(0, $limiter->attempts('login'));
}

function useFlushes($cache): void
{
    foreach (['flush', 'clear'] as $method) {
        $cache->putMany(['a' => 'x', 'b' => 'y'], 600);
        same(true, $cache->$method());
        same(['a' => null, 'b' => null], $cache->many(['a', 'b']));
    }
}

function useTags($cache): void
{
    useValues($cache->tags(['people', 'staff']));
    useBatches($cache->tags(['people', 'staff']));
    $cache->tags(['places'])->put('home', 'kept', 600);
    $cache->tags(['people'])->flush();
    same([null, 'kept'], [$cache->tags(['people', 'staff'])->get('home'), $cache->tags(['places'])->get('home')]);
}

$server = ['default' => ['host' => HOST, 'port' => PORT, 'database' => DATABASE]];
$redis = new Illuminate\Redis\RedisManager(new Illuminate\Container\Container(), 'phpredis', $server);
$cache = new Illuminate\Cache\Repository(new Illuminate\Cache\RedisStore($redis, 'app'));
foreach (['useValues', 'useBatches', 'useLocks', 'useLimiter', 'useFlushes', 'useTags'] as $use) {
    $use($cache);
}
