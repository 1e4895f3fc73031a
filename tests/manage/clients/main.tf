# One of each resource. With changed = true, each differs in what can be modified in place.
variable "url" { type = string }
variable "port" { type = number }
variable "changed" { type = bool }

provider "aws" {
  region                      = "us-east-1"
  skip_credentials_validation = true
  skip_metadata_api_check     = true
  skip_requesting_account_id  = true
  max_retries                 = 1
  endpoints {
    elasticache    = var.url
    cloudwatch     = var.url
    sns            = var.url
    appautoscaling = var.url
    sts            = var.url
    iam            = var.url
  }
  default_tags {
    tags = { stage = var.changed ? "second" : "first" }
  }
}

locals {
  key = "arn:aws:kms:us-east-1:000000000000:key/1234"
}

resource "aws_sns_topic" "events" {
  name         = "events"
  display_name = var.changed ? "Events" : null
}

resource "aws_sns_topic_subscription" "hook" {
  topic_arn              = aws_sns_topic.events.arn
  protocol               = "http"
  endpoint               = "${var.url}/hook"
  endpoint_auto_confirms = true
  raw_message_delivery   = var.changed
}

resource "aws_elasticache_subnet_group" "app" {
  name       = "App"
  subnet_ids = ["subnet-1", var.changed ? "subnet-3" : "subnet-2"]
}

resource "aws_elasticache_parameter_group" "redis" {
  name   = "redis"
  family = "redis7"
  parameter {
    name  = "notify-keyspace-events"
    value = var.changed ? "Kg" : "Ex"
  }
  parameter {
    name  = "hash-max-ziplist-entries"
    value = "100"
  }
  parameter {
    name  = "client-output-buffer-limit-pubsub-hard-limit"
    value = "50000000"
  }
}

resource "aws_elasticache_parameter_group" "memcached" {
  name   = "memcached"
  family = "memcached1.6"
  parameter {
    name  = "max_item_size"
    value = "2097152"
  }
}

resource "aws_elasticache_user" "default" {
  user_id       = "own-default"
  user_name     = "default"
  engine        = "redis"
  access_string = var.changed ? "on ~app:* +@all" : "on ~* +@all"
  passwords     = ["ExamplePassword1234"]
}

resource "aws_elasticache_user_group" "team" {
  user_group_id = "team"
  engine        = "redis"
  user_ids      = [aws_elasticache_user.default.user_id]
}

resource "aws_elasticache_replication_group" "prod" {
  replication_group_id       = "prod"
  port                       = var.port
  description                = "Production"
  node_type                  = var.changed ? "cache.t4g.small" : "cache.t4g.micro"
  engine_version             = var.changed ? "7.1" : "7.0"
  num_cache_clusters         = 2
  automatic_failover_enabled = var.changed
  multi_az_enabled           = var.changed
  subnet_group_name          = aws_elasticache_subnet_group.app.name
  parameter_group_name       = aws_elasticache_parameter_group.redis.name
  security_group_ids         = ["sg-1"]
  at_rest_encryption_enabled = true
  kms_key_id                 = local.key
  transit_encryption_enabled = true
  auth_token                 = "ExampleToken1234!"
  network_type               = "dual_stack"
  ip_discovery               = "ipv6"
  notification_topic_arn     = aws_sns_topic.events.arn
  snapshot_retention_limit   = var.changed ? 3 : 0
  apply_immediately          = true
  log_delivery_configuration {
    destination      = "logs"
    destination_type = "cloudwatch-logs"
    log_format       = "json"
    log_type         = var.changed ? "engine-log" : "slow-log"
  }
}

resource "aws_elasticache_replication_group" "grown" {
  replication_group_id = "grown"
  port                 = var.port
  description          = "With replicas of their own"
  node_type            = "cache.t4g.micro"
}

resource "aws_elasticache_cluster" "reader" {
  for_each             = toset(var.changed ? ["b"] : ["a", "b"])
  cluster_id           = "reader-${each.key}"
  replication_group_id = aws_elasticache_replication_group.grown.id
}

resource "aws_elasticache_replication_group" "sharded" {
  replication_group_id       = "sharded"
  port                       = var.port
  description                = "Sharded"
  node_type                  = "cache.t4g.micro"
  cluster_mode               = "enabled"
  num_node_groups            = var.changed ? 2 : 1
  replicas_per_node_group    = 0
  automatic_failover_enabled = true
  apply_immediately          = true
}

resource "aws_elasticache_cluster" "memcached" {
  cluster_id           = "mem"
  engine               = "memcached"
  engine_version       = "1.6.12"
  node_type            = "cache.t4g.micro"
  num_cache_nodes      = var.changed ? 3 : 2
  az_mode              = "cross-az"
  parameter_group_name = aws_elasticache_parameter_group.memcached.name
  apply_immediately    = true
}

resource "aws_elasticache_serverless_cache" "easy" {
  name                 = "easy"
  engine               = "redis"
  major_engine_version = "7"
  description          = var.changed ? "Second" : "First"
  kms_key_id           = local.key
  subnet_ids           = ["subnet-1", "subnet-2"]
  user_group_id        = aws_elasticache_user_group.team.id
}

resource "aws_appautoscaling_target" "shards" {
  service_namespace  = "elasticache"
  resource_id        = "replication-group/${aws_elasticache_replication_group.sharded.id}"
  scalable_dimension = "elasticache:replication-group:NodeGroups"
  min_capacity       = 1
  max_capacity       = var.changed ? 5 : 4
}

resource "aws_appautoscaling_policy" "load" {
  name               = "load"
  policy_type        = "TargetTrackingScaling"
  service_namespace  = "elasticache"
  resource_id        = aws_appautoscaling_target.shards.resource_id
  scalable_dimension = aws_appautoscaling_target.shards.scalable_dimension
  target_tracking_scaling_policy_configuration {
    target_value = var.changed ? 70 : 60
    predefined_metric_specification {
      predefined_metric_type = "ElastiCachePrimaryEngineCPUUtilization"
    }
  }
}

resource "aws_cloudwatch_metric_alarm" "cpu" {
  alarm_name          = "cpu"
  namespace           = "AWS/ElastiCache"
  metric_name         = "CPUUtilization"
  statistic           = "Average"
  period              = 60
  evaluation_periods  = 1
  threshold           = var.changed ? 90 : 80
  comparison_operator = "GreaterThanThreshold"
  dimensions          = { CacheClusterId = "prod-001" }
  alarm_actions       = [aws_sns_topic.events.arn]
}
