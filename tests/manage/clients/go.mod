module life

go 1.27

require github.com/aws/aws-sdk-go-v2/service/elasticache v1.68.6
