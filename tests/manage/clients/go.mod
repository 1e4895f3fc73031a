module life

go 1.24

require github.com/aws/aws-sdk-go-v2/service/elasticache v1.66.0
