# Continues setup.md: restores its backup under systemd, by the steps of backup.md.
for host in $HOSTS; do
  ssh root@$host 'systemctl stop quorate.service; cd /var/lib/quorate && mv node old-$(date +%s)'
done
ssh root@db3 'quorate snapshot restore "$(ls -t /var/lib/quorate-backups/*.qs | head -n 1)" \
  --into /var/lib/quorate/node --id 3 --peer db3:7201 --client db3:7101'
ssh root@db3 chown -R quorate: /var/lib/quorate/node
for host in db3 db1 db2; do ssh root@$host systemctl start quorate.service; done
until ./quorate member list --config admin.toml | grep -c voter | grep -qx 3; do sleep 0.2; done
test "$(./quorate get greeting --config shop.toml)" = hello
