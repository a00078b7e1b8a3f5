# Starts a cluster with the files of certificates.sh, connects as security.md shows, and renews a certificate.
cat > quorate.toml <<END
cluster-name = "shop"
cluster = "1=127.0.0.1:7201/127.0.0.1:7101,2=127.0.0.1:7202/127.0.0.1:7102,\
3=127.0.0.1:7203/127.0.0.1:7103"
tls-cert-file = "server.crt"
tls-key-file = "server.key"
tls-ca-cert-file = "server-ca.crt"
peer-tls-cert-file = "peer.crt"
peer-tls-key-file = "peer.key"
peer-tls-ca-file = "peer-ca.crt"
END
for id in 1 2 3; do quorate serve --id $id --data-dir d$id --config quorate.toml & done

# NEXT BLOCK
quorate status --connect 127.0.0.1:7101 --tls-ca-cert-file server-ca.crt --tls-cert-file app.crt --tls-key-file app.key
issue peer peer-ca serverAuth,clientAuth IP:127.0.0.1
