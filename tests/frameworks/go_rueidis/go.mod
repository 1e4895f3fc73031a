module frameworks

go 1.27

require github.com/redis/rueidis v1.0.80
