name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  test:
    uses: ./.github/workflows/ci.yml

  build:
    strategy:
      matrix:
        include:
          - {arch: amd64, runner: ubuntu-24.04, files: "*"}
          - {arch: arm64, runner: ubuntu-24.04-arm, files: "*arm64*"}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0   # the version counts the commits
          persist-credentials: false
      - name: Check that the tag names the release in gossip/version.py
        run: grep -Fx "RELEASE = \"${GITHUB_REF_NAME#v}\"" gossip/version.py
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: ${{ runner.temp }}/bin/micromamba
          init-shell: none
      - name: Put micromamba on the PATH
        run: echo "$RUNNER_TEMP/bin" >> "$GITHUB_PATH"

      - run: make release

      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.arch }}
          path: dist/release/${{ matrix.files }}
          if-no-files-found: error

  publish:
    needs: [test, build]
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      contents: write
      packages: write
    env:
      GH_TOKEN: ${{ github.token }}
      GH_REPO: ${{ github.repository }}
    steps:
      - uses: actions/download-artifact@v4
        with:
          merge-multiple: true
      - name: Complete and verify the checksums
        run: |
          sha256sum -- *arm64* >> SHA256SUMS
          sha256sum -c SHA256SUMS

      - name: Push the images
        run: |
          release=${GITHUB_REF_NAME#v}
          repository=ghcr.io/${GITHUB_REPOSITORY,,}
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<< "$GH_TOKEN"
          for arch in amd64 arm64; do
            docker load --input "images-$arch.tar.gz"
            for target in agent haproxy; do
              docker tag "gossip-$target:$release" "$repository/$target:$release-$arch"
              docker push "$repository/$target:$release-$arch"
            done
          done
          for target in agent haproxy; do
            image=$repository/$target:$release
            docker buildx imagetools create --tag "$image" "$image-amd64" "$image-arm64"
          done

      - name: Publish the files
        run: |
          changelog=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/CHANGELOG.md
          gh release create "$GITHUB_REF_NAME" --verify-tag --notes "See the [changelog]($changelog)." ./*
