import io.minio.MinioClient;
import io.minio.UploadObjectArgs;

/** Uploads a file in parts with minio-java, and prints its ETag. Arguments: the bucket, the key and the file. */
public class MinioUpload {
    public static void main(String[] arguments) throws Exception {
        MinioClient client = MinioClient.builder()
                .endpoint(System.getenv("AWS_ENDPOINT_URL"))
                .credentials(System.getenv("AWS_ACCESS_KEY_ID"), System.getenv("AWS_SECRET_ACCESS_KEY"))
                .build();
        UploadObjectArgs upload = UploadObjectArgs.builder()
                .bucket(arguments[0])
                .object(arguments[1])
                .filename(arguments[2], 5 << 20)
                .build();
        System.out.println(client.uploadObject(upload).etag());
        // The HTTP client's idle threads would delay the exit by a minute.
        System.exit(0);
    }
}
