# Takes the text of a gitlab.rb, and uses its buckets through fog-aws.
require 'fog/aws'
require 'net/http'
require 'stringio'

gitlab_rails = Hash.new { |hash, name| hash[name] = Hash.new(&hash.default_proc) }
eval(ARGV.fetch(0))
settings = gitlab_rails['object_store']
storage = Fog::Storage.new(settings['connection'].transform_keys(&:to_sym))
bucket = settings['objects'].values.map { |kind| storage.directories.create(key: kind['bucket']) }.first
files, soon = bucket.files, Time.now + 3600

# A direct upload: by a presigned URL to a temporary key, which is copied and removed.
link = URI(storage.put_object_url(bucket.key, 'tmp/uploads/1', soon))
Net::HTTP.start(link.host, link.port) { |http| http.put(link.request_uri, 'artifact').value }
files.head('tmp/uploads/1').copy(bucket.key, '@hashed/a b.zip')
files.head('tmp/uploads/1').destroy
raise 'the copy differs' unless Net::HTTP.get(URI(files.head('@hashed/a b.zip').url(soon))) == 'artifact'

body = Random.bytes(11 << 20)
files.create(key: 'large', body: StringIO.new(body), multipart_chunk_size: 5 << 20, public: false)
raise 'the parts differ' unless files.get('large').body.b == body
raise 'the listing differs' unless files.all.map(&:key) == ['@hashed/a b.zip', 'large']
