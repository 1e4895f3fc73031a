// The life of a replication group with the Java SDK 1, which signs the header User-Agent.
import com.amazonaws.auth.EnvironmentVariableCredentialsProvider;
import com.amazonaws.client.builder.AwsClientBuilder.EndpointConfiguration;
import com.amazonaws.services.elasticache.AmazonElastiCacheClientBuilder;
import com.amazonaws.services.elasticache.model.*;
import com.amazonaws.waiters.*;

public class Life {
    public static void main(String[] arguments) {
        var id = "java";
        var client = AmazonElastiCacheClientBuilder.standard()
            .withEndpointConfiguration(new EndpointConfiguration(System.getenv("AWS_ENDPOINT_URL"), System.getenv("AWS_DEFAULT_REGION")))
            .withCredentials(new EnvironmentVariableCredentialsProvider())
            .build();
        var which = new DescribeReplicationGroupsRequest().withReplicationGroupId(id);
        var polling = new WaiterParameters<>(which)
            .withPollingStrategy(new PollingStrategy(new MaxAttemptsRetryStrategy(120), new FixedDelayStrategy(1)));
        client.createReplicationGroup(new CreateReplicationGroupRequest()
            .withReplicationGroupId(id).withReplicationGroupDescription(id).withCacheNodeType("cache.t4g.micro"));
        client.waiters().replicationGroupAvailable().run(polling);
        client.increaseReplicaCount(new IncreaseReplicaCountRequest().withReplicationGroupId(id).withNewReplicaCount(1).withApplyImmediately(true));
        client.waiters().replicationGroupAvailable().run(polling);
        System.out.println(client.describeReplicationGroups(which).getReplicationGroups().get(0).getMemberClusters());
        client.deleteReplicationGroup(new DeleteReplicationGroupRequest().withReplicationGroupId(id).withFinalSnapshotIdentifier(id));
        client.waiters().replicationGroupDeleted().run(polling);
        System.out.println(client.describeSnapshots(new DescribeSnapshotsRequest().withSnapshotName(id)).getSnapshots().get(0).getSnapshotStatus());
        client.shutdown();
    }
}
