module frameworks

go 1.26

require github.com/redis/rueidis v1.0.80
