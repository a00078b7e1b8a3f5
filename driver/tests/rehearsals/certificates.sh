# Writes two CAs, and certificates for the peer port, the client port and an application.
umask 077
new() {    # NAME, then flags of openssl: writes NAME.key and NAME.crt
  name=$1; shift
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc \
    -subj "/CN=$name" -keyout "$name.key" -out "$name.crt" "$@"
}
issue() {  # NAME CA USAGES HOSTS
  new "$1" -days 365 -CA "$2.crt" -CAkey "$2.key" -addext basicConstraints=critical,CA:FALSE \
    -addext "extendedKeyUsage=$3" -addext "subjectAltName=$4"
}
new peer-ca -days 3650 -addext keyUsage=critical,keyCertSign
new server-ca -days 3650 -addext keyUsage=critical,keyCertSign
issue peer peer-ca serverAuth,clientAuth IP:127.0.0.1
issue server server-ca serverAuth,clientAuth IP:127.0.0.1,DNS:localhost
issue app server-ca clientAuth DNS:app
