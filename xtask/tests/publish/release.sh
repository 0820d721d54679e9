# Writes a release of the version $V to the folder `release`. Its files are valid for their registries, and nearly empty.
set -eu
mkdir release work
cd work

for name in sagamesh sagamesh-meshctl sagamesh-meshctl-linux-x64 sagamesh-meshctl-linux-arm64 sagamesh-meshctl-darwin-arm64; do
    mkdir -p package
    printf '{"name": "%s", "version": "%s"}' "$name" "$V" >package/package.json
    tar -czf "../release/$name-$V.tgz" package
done

wheel() {
    about="$1-$V.dist-info"
    mkdir -p "$about"
    printf 'Metadata-Version: 2.1\nName: %s\nVersion: %s\n' "$1" "$V" >"$about/METADATA"
    printf 'Wheel-Version: 1.0\nRoot-Is-Purelib: false\nTag: py3-none-%s\n' "$2" >"$about/WHEEL"
    python3 -m zipfile -c "../release/$1-$V-py3-none-$2.whl" "$about"
}
wheel sagamesh any
for tag in manylinux_2_28_x86_64 manylinux_2_28_aarch64 macosx_13_0_arm64; do wheel sagamesh_meshctl $tag; done

for name in mesh service shop; do
    mkdir $name
    printf 'apiVersion: v2\nname: %s\nversion: %s\n' $name "$V" >$name/Chart.yaml
    tar -czf "../release/$name-$V.tgz" $name
done

# Stores standard input in the image, and prints the fields that refer to it.
blob() {
    cat >blob
    hash=$(sha256sum <blob | cut -d' ' -f1)
    printf '"mediaType": "application/vnd.oci.image.%s", "digest": "sha256:%s", "size": %s' "$1" "$hash" "$(wc -c <blob)"
    mv blob "image/blobs/sha256/$hash"
}
mkdir -p image/blobs/sha256
manifests=
for processor in amd64 arm64; do
    platform="\"architecture\": \"$processor\", \"os\": \"linux\""
    config=$(echo "{$platform, \"rootfs\": {\"type\": \"layers\", \"diff_ids\": []}}" | blob config.v1+json)
    manifest=$(echo "{\"schemaVersion\": 2, \"config\": {$config}, \"layers\": []}" | blob manifest.v1+json)
    manifests="$manifests${manifests:+,} {$manifest, \"platform\": {$platform}}"
done
index=$(echo "{\"schemaVersion\": 2, \"manifests\": [$manifests]}" | blob index.v1+json)
echo "{\"schemaVersion\": 2, \"manifests\": [{$index}]}" >image/index.json
echo '{"imageLayoutVersion": "1.0.0"}' >image/oci-layout
for program in sidecar orders payments inventory notifications meshctl; do
    tar -cf "../release/sagamesh-$V-image-$program.tar" -C image .
done

crates="part1 part2 part3 part4 part5 part6 part7"
for name in $crates; do
    mkdir -p crates/$name/src
    printf "[package]\nname = '%s'\nversion = '1.0.0'\n" $name >crates/$name/Cargo.toml
    touch crates/$name/src/lib.rs
done
printf "[workspace]\nresolver = '3'\nmembers = ['part*']\n" >crates/Cargo.toml
sed "s/{{crates}}/$crates/" "$PUBLISH_SH" >crates/publish.sh
tar -czf "../release/sagamesh-$V-crates.tar.gz" crates

cd ../release
sha256sum -- * >SHA256SUMS
