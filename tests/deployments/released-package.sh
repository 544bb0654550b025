#!/bin/bash
# Usage, in the sandbox: released-package.sh FOLDER PACKAGE
#
# Packs the binary and the folder `deploy` of 0.4.0, which are in FOLDER, with that release's paths and conffiles.
set -euo pipefail
cd "$1"
install -D -t package/usr/bin lockstep
install -D -m 0644 -t package/usr/lib/systemd/system deploy/systemd/*.service
install -D -m 0644 deploy/systemd/lockstep.sysusers package/usr/lib/sysusers.d/lockstep.conf
install -D -m 0644 -t package/usr/share/lockstep deploy/systemd/lockstep.toml
install -D -m 0600 -t package/etc/lockstep deploy/systemd/*.env
install -D -t package/DEBIAN deploy/debian/{postinst,postrm,prerm}
find package/etc -type f -printf '/etc/%P\n' >package/DEBIAN/conffiles
{
    grep -E '^(Package|Maintainer|Description):' deploy/debian/control
    echo 'Version: 0.4.0'
    echo "Architecture: $(dpkg --print-architecture)"
} >package/DEBIAN/control
dpkg-deb --root-owner-group -Znone --build package "$2"
