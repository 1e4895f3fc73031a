# A primary with its own parameter group, and a secondary in another region.
variable "url" { type = string }
variable "port" { type = number }

provider "aws" {
  region                      = "us-east-1"
  skip_credentials_validation = true
  skip_metadata_api_check     = true
  skip_requesting_account_id  = true
  max_retries                 = 1
  endpoints {
    elasticache = var.url
    sts         = var.url
    iam         = var.url
  }
}

provider "aws" {
  alias                       = "west"
  region                      = "us-west-2"
  skip_credentials_validation = true
  skip_metadata_api_check     = true
  skip_requesting_account_id  = true
  max_retries                 = 1
  endpoints {
    elasticache = var.url
    sts         = var.url
    iam         = var.url
  }
}

resource "aws_elasticache_parameter_group" "shop" {
  name   = "shop"
  family = "redis7"
}

resource "aws_elasticache_replication_group" "primary" {
  replication_group_id = "east"
  description          = "East"
  node_type            = "cache.t4g.micro"
  port                 = var.port
  parameter_group_name = aws_elasticache_parameter_group.shop.name
}

resource "aws_elasticache_global_replication_group" "shop" {
  global_replication_group_id_suffix = "shop"
  primary_replication_group_id       = aws_elasticache_replication_group.primary.id
}

resource "aws_elasticache_replication_group" "secondary" {
  provider                    = aws.west
  replication_group_id        = "west"
  description                 = "West"
  port                        = var.port
  global_replication_group_id = aws_elasticache_global_replication_group.shop.global_replication_group_id
}
