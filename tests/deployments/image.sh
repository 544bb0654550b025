#!/bin/bash
# Usage, in the sandbox: image.sh FOLDER TAG
#
# Builds the unchanged Containerfile of FOLDER, and loads the image into containerd. The base image's `cargo` installs
# the finished binary FOLDER/lockstep instead of compiling one.
set -euo pipefail
export TMPDIR=/scratch

buildah() {
    command buildah --root /scratch/images --storage-driver overlay "$@"
}

load() {
    buildah push --quiet "$1" "docker-archive:/scratch/image.tar:$1"
    ctr --namespace k8s.io images import /scratch/image.tar
    rm /scratch/image.tar
}

if [[ ! -d /scratch/images ]]; then
    pause=$(buildah from scratch)
    buildah copy --quiet "$pause" /usr/bin/catatonit /pause
    buildah config --entrypoint '["/pause", "-P"]' "$pause"
    buildah commit --quiet --rm "$pause" localhost/pause:1
    load localhost/pause:1

    base=$(buildah from scratch)
    files=$(buildah mount "$base")
    tar -c -C /base --exclude={'containerd*',buildah,ctr,cni,./dev,./usr/share} . | tar -x -C "$files"
    printf '#!/bin/sh\ninstall -D -t /out/bin /src/lockstep\n' | install /dev/stdin "$files/usr/bin/cargo"
    buildah commit --quiet --rm "$base" localhost/base
fi

cd "$1"
buildah build --quiet --isolation chroot --pull-never --build-arg BUILD_BASE=localhost/base --build-arg FEATURES= \
    --ignorefile deploy/container/Containerfile.dockerignore --file deploy/container/Containerfile \
    --tag "localhost/lockstep:$2" .
load "localhost/lockstep:$2"
