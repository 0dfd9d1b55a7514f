# Builds the archive, the Debian package, the wheel and the image for amd64 and arm64. A tag such as v0.3.0 also creates
# a draft release with these files; a manual run only keeps them as artifacts. `docker load` reads the images.
# actionlint checks this workflow, but it has not run on GitHub yet. These repository settings are optional:
#
# - The variable IMAGE, as REGISTRY/OWNER/NAME, makes a tag also push IMAGE:VERSION for both architectures.
# - The secrets REGISTRY_USER and REGISTRY_PASSWORD log in to that registry. The default is the workflow's token, which
#   only GitHub's registry accepts.
# - The variable DEBEMAIL is the address of the Debian package's maintainer.
name: Release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  packages:
    strategy:
      matrix:
        include:
          - {arch: amd64, runner: ubuntu-24.04}
          - {arch: arm64, runner: ubuntu-24.04-arm}
    runs-on: ${{ matrix.runner }}
    # The binary needs the C library that it was built with, or a newer one.
    container: rust:1-bookworm
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Check that the tag matches the version
        if: github.ref_type == 'tag'
        run: |
          version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml)
          if [ "$GITHUB_REF_NAME" != "v$version" ]; then
            echo "::error::The tag is $GITHUB_REF_NAME, but Cargo.toml has version $version."
            exit 1
          fi
      - name: Build
        env:
          DEBEMAIL: ${{ vars.DEBEMAIL }}
        run: |
          # The runner's user owns the clone, and the scripts read the last commit as root.
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          scripts/apt-install python3-venv
          make dist
      - name: Check the Debian package
        run: |
          scripts/apt-install lintian
          lintian --fail-on error,warning dist/*.deb
      - name: Check the wheel
        run: |
          python3 -m venv /tmp/wheel
          /tmp/wheel/bin/pip install --no-index dist/*manylinux*.whl
          /tmp/wheel/bin/python - <<'PYTHON'
          import cairn_s3
          with cairn_s3.serve() as server:
              server.run("mb", "s3://release")
          PYTHON
      - uses: actions/upload-artifact@v6
        with:
          name: packages-${{ matrix.arch }}
          path: dist/cairn*
          if-no-files-found: error

  image:
    needs: packages
    strategy:
      matrix:
        include:
          - {arch: amd64, runner: ubuntu-24.04}
          - {arch: arm64, runner: ubuntu-24.04-arm}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 20
    env:
      ARCH: ${{ matrix.arch }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v7
        with:
          name: packages-${{ matrix.arch }}
          path: dist
      - name: Build the image from the archive's binary
        run: |
          mkdir context
          tar -xzf dist/cairn-*.tar.gz -C context --strip-components 1
          version=$(context/cairn --version | cut -d ' ' -f 2)
          docker build -f docker/Dockerfile --target prebuilt -t "cairn:$version-$ARCH" context
          echo "VERSION=$version" >>"$GITHUB_ENV"
      - name: Start it with MinIO's command line
        run: |
          trap 'docker logs cairn; docker rm --force --volumes cairn' EXIT
          MINIO_ROOT_PASSWORD=$(openssl rand -hex 20) docker run --detach --name cairn --publish 127.0.0.1:9000:9000 \
            --env MINIO_ROOT_USER=release --env MINIO_ROOT_PASSWORD \
            "cairn:$VERSION-$ARCH" server /data --console-address :9001
          curl -fsS --retry 30 --retry-delay 1 --retry-all-errors http://127.0.0.1:9000/minio/health/ready
          docker exec cairn curl -fsS http://localhost:9000/minio/health/live
          docker exec cairn test -s /etc/ssl/certs/ca-certificates.crt
      - name: Save the image
        run: docker save "cairn:$VERSION-$ARCH" | gzip >"cairn-image-$VERSION-$ARCH.tar.gz"
      - uses: actions/upload-artifact@v6
        with:
          name: image-${{ matrix.arch }}
          path: cairn-image-*.tar.gz
          if-no-files-found: error

  publish:
    if: github.event_name == 'push'
    needs: image
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/download-artifact@v7
        with:
          pattern: "{packages,image}-*"
          merge-multiple: true
      - name: Push one image for both architectures
        if: vars.IMAGE != ''
        env:
          IMAGE: ${{ vars.IMAGE }}
          REGISTRY_USER: ${{ secrets.REGISTRY_USER || github.actor }}
          REGISTRY_PASSWORD: ${{ secrets.REGISTRY_PASSWORD || github.token }}
        run: |
          version=${GITHUB_REF_NAME#v}
          docker login "${IMAGE%%/*}" --username "$REGISTRY_USER" --password-stdin <<<"$REGISTRY_PASSWORD"
          for arch in amd64 arm64; do
            docker load --input "cairn-image-$version-$arch.tar.gz"
            docker tag "cairn:$version-$arch" "$IMAGE:$version-$arch"
            docker push "$IMAGE:$version-$arch"
          done
          docker buildx imagetools create --tag "$IMAGE:$version" "$IMAGE:$version-amd64" "$IMAGE:$version-arm64"
      - name: Create a draft release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          sha256sum cairn* >SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --title "Cairn ${GITHUB_REF_NAME#v}" \
            --notes "CHANGELOG.md lists the changes." cairn* SHA256SUMS
