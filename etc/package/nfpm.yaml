# The .deb and the .rpm. build.sh fills STAGE and sets the variables.
name: millrace
arch: ${ARCH}
version: ${PACKAGE_VERSION}
version_schema: none
section: utils
maintainer: Millrace developers
license: Apache-2.0
description: |
  distributed cache for files in S3 and HDFS
  Millrace keeps remote objects on disks nearby and shows them as ordinary files.
recommends: [ca-certificates, fuse3]
umask: 0o022
contents:
  - {src: "${STAGE}/millrace", dst: /usr/bin/millrace, expand: true, file_info: {mode: 0755}}
  - {src: /usr/bin/millrace, dst: /usr/sbin/mount.millrace, type: symlink}
  - {src: /usr/bin/millrace, dst: /usr/sbin/mount.fuse.millrace, type: symlink}
  - {src: "${STAGE}/millrace.toml", dst: /etc/millrace.toml, expand: true, type: config|noreplace}
  - {src: "${STAGE}/man/*", dst: /usr/share/man/man1/, expand: true}
  - {src: "${STAGE}/bash", dst: /usr/share/bash-completion/completions/millrace, expand: true}
  - {src: "${STAGE}/fish", dst: /usr/share/fish/vendor_completions.d/millrace.fish, expand: true}
  - {src: "${STAGE}/zsh", dst: /usr/share/zsh/vendor-completions/_millrace, expand: true, packager: deb}
  - {src: "${STAGE}/zsh", dst: /usr/share/zsh/site-functions/_millrace, expand: true, packager: rpm}
  - {src: launch/host/millrace@.service, dst: /usr/lib/systemd/system/}
  - {dst: /usr/share/millrace, type: dir}
  - {src: etc/package/mnt-data.mount, dst: /usr/share/millrace/}
  - {src: etc/millrace.toml, dst: /usr/share/millrace/}
  - {src: etc/grafana/millrace.json, dst: /usr/share/millrace/grafana.json}
  - {src: etc/prometheus/alerts.yml, dst: /usr/share/millrace/}
  - {dst: /usr/share/doc/millrace, type: dir}
  - {src: docs/*.md, dst: /usr/share/doc/millrace/}
  - {dst: /usr/share/doc/millrace/reference, type: dir}
  - {src: docs/reference/*.md, dst: /usr/share/doc/millrace/reference/}
  - {src: LICENSE, dst: /usr/share/doc/millrace/copyright}
scripts:
  postinstall: etc/package/postinstall.sh
  preremove: etc/package/preremove.sh
  postremove: etc/package/postremove.sh
overrides:
  deb: {depends: [passwd]}
  rpm: {depends: [/usr/sbin/useradd]}
