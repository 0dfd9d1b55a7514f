# No image of Cairn is published, so this job builds the binary once and caches it. Set the repository variables
# CAIRN_GIT_URL and CAIRN_COMMIT to the source that you use. A job that installs the wheel needs none of this.
on: push
jobs:
  test:
    runs-on: ubuntu-24.04
    env:
      AWS_ENDPOINT_URL: http://127.0.0.1:9000
      AWS_ACCESS_KEY_ID: test-access-key
      AWS_SECRET_ACCESS_KEY: test-secret-key
      AWS_DEFAULT_REGION: us-east-1
    steps:
      - uses: actions/checkout@v5
      - uses: actions/cache@v5
        id: cache
        with:
          path: ~/cairn-bin
          key: cairn-${{ runner.arch }}-${{ vars.CAIRN_COMMIT }}
      - name: Build Cairn
        if: steps.cache.outputs.cache-hit != 'true'
        run: |
          git clone "${{ vars.CAIRN_GIT_URL }}" "$RUNNER_TEMP/cairn"
          cd "$RUNNER_TEMP/cairn"
          git checkout "${{ vars.CAIRN_COMMIT }}"
          docker build -f docker/Dockerfile -t cairn .
          mkdir ~/cairn-bin
          docker cp "$(docker create cairn):/usr/local/bin/cairn" ~/cairn-bin
      - run: echo ~/cairn-bin >> "$GITHUB_PATH"
      - name: Start Cairn
        run: |
          export CAIRN_ROOT_ACCESS_KEY="$AWS_ACCESS_KEY_ID" CAIRN_ROOT_SECRET_KEY="$AWS_SECRET_ACCESS_KEY"
          cd "$RUNNER_TEMP"
          cairn server --ephemeral --listen 127.0.0.1:9000 --allow-faults --ready-file cairn.json > cairn.log 2>&1 &
          timeout 60 sh -c 'until [ -e cairn.json ]; do sleep 0.1; done' || { cat cairn.log; exit 1; }
      - run: make test
