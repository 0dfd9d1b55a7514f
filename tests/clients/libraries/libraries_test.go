// The S3 libraries of Loki, Velero and Kopia. test_client_libraries.py hands over the settings of their pages as variables.
package libraries

import (
	"bytes"
	"crypto/rand"
	"errors"
	"io"
	"net/http"
	"os"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/feature/s3/manager"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/efficientgo/core/testutil"
	"github.com/go-kit/log"
	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/thanos-io/objstore"
	thanos "github.com/thanos-io/objstore/providers/s3"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func random(size int) []byte {
	body := make([]byte, size)
	rand.Read(body)
	return body
}

func TestLoki(t *testing.T) {
	objstore.AcceptanceTest(t, must(thanos.NewBucket(log.NewNopLogger(), []byte(os.Getenv("config")), "loki", nil)))
}

func TestVelero(t *testing.T) {
	ctx, bucket, key := t.Context(), aws.String(os.Getenv("bucket")), aws.String("backups/first/first.tar.gz")
	client := s3.NewFromConfig(must(config.LoadDefaultConfig(ctx)), func(options *s3.Options) {
		options.Region = os.Getenv("region")
		options.BaseEndpoint = aws.String(os.Getenv("s3Url"))
		options.UsePathStyle = os.Getenv("s3ForcePathStyle") == "true"
	})
	for _, size := range []int{100, 11 << 20} {
		body := random(size)
		must(manager.NewUploader(client).Upload(ctx, &s3.PutObjectInput{
			Bucket: bucket, Key: key, Body: bytes.NewBuffer(body), ChecksumAlgorithm: types.ChecksumAlgorithmCrc32,
		}))
		get := &s3.GetObjectInput{Bucket: bucket, Key: key}
		link := must(s3.NewPresignClient(client).PresignGetObject(ctx, get)).URL
		for _, read := range []io.Reader{must(client.GetObject(ctx, get)).Body, must(http.Get(link)).Body} {
			testutil.Assert(t, bytes.Equal(body, must(io.ReadAll(read))))
		}
	}
	list := &s3.ListObjectsV2Input{Bucket: bucket, Prefix: aws.String("backups/"), Delimiter: aws.String("/")}
	testutil.Equals(t, "backups/first/", *must(client.ListObjectsV2(ctx, list)).CommonPrefixes[0].Prefix)
	must(client.DeleteObject(ctx, &s3.DeleteObjectInput{Bucket: bucket, Key: key}))
	_, err := client.HeadObject(ctx, &s3.HeadObjectInput{Bucket: bucket, Key: key})
	testutil.Assert(t, errors.As(err, new(*types.NotFound)))
}

func TestKopia(t *testing.T) {
	ctx, bucket, body := t.Context(), os.Getenv("bucket"), random(20<<20)
	options := minio.Options{Creds: credentials.NewEnvAWS(), Secure: os.Getenv("tls") == "True"}
	client := must(minio.New(os.Getenv("endpoint"), &options))
	put := minio.PutObjectOptions{SendContentMd5: true, DisableMultipart: true}
	must(client.PutObject(ctx, bucket, "pack", bytes.NewReader(body), int64(len(body)), put))
	var part minio.GetObjectOptions
	testutil.Ok(t, part.SetRange(1000, 1999))
	testutil.Equals(t, body[1000:2000], must(io.ReadAll(must(client.GetObject(ctx, bucket, "pack", part)))))
	testutil.Equals(t, int64(len(body)), (<-client.ListObjects(ctx, bucket, minio.ListObjectsOptions{Prefix: "p"})).Size)
	testutil.Ok(t, client.RemoveObject(ctx, bucket, "pack", minio.RemoveObjectOptions{}))
	_, err := client.StatObject(ctx, bucket, "pack", minio.StatObjectOptions{})
	testutil.Equals(t, "NoSuchKey", minio.ToErrorResponse(err).Code)
}
