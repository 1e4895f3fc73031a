// The life of a replication group with the Go SDK and its waiters.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	api "github.com/aws/aws-sdk-go-v2/service/elasticache"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	ctx, id := context.Background(), aws.String("go")
	client := api.New(api.Options{
		Region:       os.Getenv("AWS_DEFAULT_REGION"),
		BaseEndpoint: aws.String(os.Getenv("AWS_ENDPOINT_URL")),
		Credentials: aws.CredentialsProviderFunc(func(context.Context) (aws.Credentials, error) {
			return aws.Credentials{AccessKeyID: os.Getenv("AWS_ACCESS_KEY_ID"), SecretAccessKey: os.Getenv("AWS_SECRET_ACCESS_KEY")}, nil
		}),
	})
	which := &api.DescribeReplicationGroupsInput{ReplicationGroupId: id}
	available := api.NewReplicationGroupAvailableWaiter(client, func(o *api.ReplicationGroupAvailableWaiterOptions) {
		o.MinDelay, o.MaxDelay = time.Second, time.Second
	})
	deleted := api.NewReplicationGroupDeletedWaiter(client, func(o *api.ReplicationGroupDeletedWaiterOptions) {
		o.MinDelay, o.MaxDelay = time.Second, time.Second
	})
	must(client.CreateReplicationGroup(ctx, &api.CreateReplicationGroupInput{
		ReplicationGroupId: id, ReplicationGroupDescription: id, CacheNodeType: aws.String("cache.t4g.micro"),
	}))
	must(available.WaitForOutput(ctx, which, 2*time.Minute))
	must(client.IncreaseReplicaCount(ctx, &api.IncreaseReplicaCountInput{
		ReplicationGroupId: id, NewReplicaCount: aws.Int32(1), ApplyImmediately: aws.Bool(true),
	}))
	fmt.Println(must(available.WaitForOutput(ctx, which, 2*time.Minute)).ReplicationGroups[0].MemberClusters)
	must(client.DeleteReplicationGroup(ctx, &api.DeleteReplicationGroupInput{ReplicationGroupId: id, FinalSnapshotIdentifier: id}))
	must(deleted.WaitForOutput(ctx, which, 2*time.Minute))
	fmt.Println(*must(client.DescribeSnapshots(ctx, &api.DescribeSnapshotsInput{SnapshotName: id})).Snapshots[0].SnapshotStatus)
}
