apiVersion: v2
name: grapevine
description: A sharded, self-healing cache cluster for Redis and memcached clients
type: application
version: 0.14.0
appVersion: 0.14.0
kubeVersion: ">=1.25.0-0"
keywords: [cache, redis, valkey, memcached]
