# Builds the packages, the image and the chart of a tag, and attaches them to the draft of a release.
# docs/contributing/releases.md has the procedure.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  version:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: .ci/versions "$GITHUB_REF_NAME"

  packages:
    needs: version
    runs-on: ubuntu-24.04
    # The programs need the C library of this distribution or a newer one.
    container: rust:1.95-bookworm
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - name: Install what profile-guided optimisation needs
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          rustup component add llvm-tools
          apt-get update
          apt-get install --yes --no-install-recommends dpkg-dev haproxy nghttp2-client nginx openssl python3 wrk
      - name: Build the packages and the archive
        run: |
          node="$(node/packaging/optimize)"
          node/packaging/build --node "$node" --out dist
      - uses: actions/upload-artifact@v7
        with:
          name: packages
          path: dist/graticule*
          if-no-files-found: error

  image:
    needs: version
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - name: Build the image, and run the demo in it
        shell: bash
        run: |
          version="${GITHUB_REF_NAME#v}"
          docker build --tag "graticule:$version" .
          docker run --rm --read-only --cap-drop ALL --tmpfs /tmp "graticule:$version" demo --for 1s
          docker save "graticule:$version" | gzip >"graticule-$version-image-$(uname -m).tar.gz"
      - uses: actions/upload-artifact@v7
        with:
          name: image
          path: graticule-*.tar.gz
          if-no-files-found: error

  chart:
    needs: version
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: helm package node/packaging/chart
      - uses: actions/upload-artifact@v7
        with:
          name: chart
          path: graticule-*.tgz
          if-no-files-found: error

  draft:
    needs: [packages, image, chart]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          merge-multiple: true
      - name: Create the draft, or replace its files
        shell: bash
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          tag="$GITHUB_REF_NAME" prerelease=false
          [[ "$tag" != *-* ]] || prerelease=true
          # The packages of a pre-release have a tilde in their names, which GitHub would replace after the checksums.
          for file in graticule*; do [[ "$file" != *"~"* ]] || mv "$file" "${file//"~"/.}"; done
          sha256sum graticule* >SHA256SUMS
          # GitHub accepts a second draft for the same tag.
          case "$(gh release view "$tag" --json isDraft --jq .isDraft)" in
          true) gh release upload "$tag" --clobber graticule* SHA256SUMS ;;
          false) echo "$tag is published already; release a new version" >&2 && exit 1 ;;
          *)
            gh release create "$tag" --draft --verify-tag --prerelease="$prerelease" --title "${tag#v}" \
              --notes "See the [changelog]($GITHUB_SERVER_URL/$GH_REPO/blob/$tag/CHANGELOG.md)." graticule* SHA256SUMS
            ;;
          esac
