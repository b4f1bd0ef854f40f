import com.amazonaws.auth.EnvironmentVariableCredentialsProvider;
import com.amazonaws.client.builder.AwsClientBuilder.EndpointConfiguration;
import com.amazonaws.services.s3.AmazonS3;
import com.amazonaws.services.s3.AmazonS3ClientBuilder;
import com.amazonaws.services.s3.iterable.S3Objects;
import com.amazonaws.services.s3.model.S3ObjectSummary;

/** Prints the keys under a prefix, which it lists in pages of two. Arguments: ENDPOINT REGION BUCKET PREFIX. */
public class ListKeys {
    public static void main(String[] arguments) {
        AmazonS3 s3 = AmazonS3ClientBuilder.standard()
            .withEndpointConfiguration(new EndpointConfiguration(arguments[0], arguments[1]))
            .withCredentials(new EnvironmentVariableCredentialsProvider())
            .withPathStyleAccessEnabled(true)
            .build();
        for (S3ObjectSummary object : S3Objects.withPrefix(s3, arguments[2], arguments[3]).withBatchSize(2)) {
            System.out.println(object.getKey());
        }
    }
}
