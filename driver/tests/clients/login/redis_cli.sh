# redis-cli, as operations/test_users.py wants it.
case $1 in
  auth) echo "AUTH $3 $4" ;;
  hello) echo "HELLO 3 AUTH $3 $4" ;;
esac | { cat; echo ACL WHOAMI; } | redis-cli -u "$2"
