<?php
// The object cache, the sessions and the job queue.
$wgObjectCaches['redis'] = ['class' => 'RedisBagOStuff', 'servers' => ['127.0.0.1:6379']];
$wgMainCacheType = $wgSessionCacheType = 'redis';
$wgJobTypeConf['default'] = [
    'class' => 'JobQueueRedis', 'redisServer' => '127.0.0.1:6379', 'redisConfig' => [], 'daemonized' => true,
];
$wgJobRunRate = 0;
// With this, a job reports each page that joins a category.
$wgRCWatchCategoryMembership = true;
