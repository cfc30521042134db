# make package && docker build -t millrace .
FROM scratch
ARG TARGETARCH
COPY bin/ca-certificates.crt /etc/ssl/certs/
COPY bin/packages/millrace-linux-${TARGETARCH} /usr/bin/millrace
ENV HOME=/var/lib/millrace PATH=/usr/bin USER=root
WORKDIR /tmp
ENTRYPOINT ["/usr/bin/millrace"]
