# Three nodes of Quorate in the namespace prod, with a backup every hour. It needs:
# - the image quorate:0.3.0 of dist/Dockerfile, in a registry that the cluster reaches;
# - the Secrets q-peer and q-client, of two CAs, each with tls.crt, tls.key and ca.crt for *.q.prod.svc
#   (src/docs/running/security.md);
# - the Secret q-users with the file users.acl (src/docs/running/users.md), and backup-password for its line
#   `user backup on #HASH +snapshot +info +cluster|nodes`.
# After the first start, run `quorate init` once, and set maxmemory to 1gb: src/docs/running/kubernetes.md has the commands.
#
# This prints issuers and certificates for cert-manager:
# `helm template q dist/chart -n prod --set tls.source=cert-manager -s templates/tls.yaml`. Mount Secrets as
# directories, because Kubernetes never updates a file that is mounted with subPath.
#
# The pod q-0 has the id 1. To scale up, raise replicas, and add the new pods to --cluster. They join by
# themselves. To scale down, run `quorate member remove` first, and delete the volume afterwards. A
# pod that moves or loses its volume needs no command, and neither does a change of users.acl.
#
# No pod restarts by itself when you apply a new image or pod template. Run `dist/rollout.sh` for that, with
# kubectl 1.31 or later. If a pod fails with the new template, apply the old one, and delete that pod.
apiVersion: v1
kind: Service
metadata: {name: q, namespace: prod}
spec:
  clusterIP: None
  # Founders must find each other before they are ready.
  publishNotReadyAddresses: true
  selector: {app: quorate}
  ports:
    - {name: client, port: 7101}
    - {name: peer, port: 7201}
    - {name: http, port: 7301}
    - {name: sentinel, port: 7401}
---
# Leads to the nodes that are ready, and to their Sentinels. Add q-ready.prod.svc to the certificate q-client.
apiVersion: v1
kind: Service
metadata: {name: q-ready, namespace: prod}
spec:
  selector: {app: quorate}
  ports:
    - {name: client, port: 7101}
    - {name: sentinel, port: 7401}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: q, namespace: prod}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: quorate}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: q, namespace: prod}
spec:
  serviceName: q
  replicas: 3
  # No pod is ready alone.
  podManagementPolicy: Parallel
  # A rolling update would delete q-2 while q-0 is down. Use dist/rollout.sh.
  updateStrategy: {type: OnDelete}
  selector:
    matchLabels: {app: quorate}
  template:
    metadata:
      labels: {app: quorate}
    spec:
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: quorate}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: quorate}
      containers:
        - name: quorate
          image: quorate:0.3.0
          command:
            - quorate
            - serve
            - --id=hostname+1
            # Not the mount point itself, so that a restore can create it.
            - --data-dir=/data/node
            - "--cluster=1=q-0.q.prod.svc:7201/q-0.q.prod.svc:7101,2=q-1.q.prod.svc:7201/q-1.q.prod.svc:7101,\
              3=q-2.q.prod.svc:7201/q-2.q.prod.svc:7101"
            - --cluster-name=prod/q
            - --listen-client=[::]:7101
            - --listen-peer=[::]:7201
            - --listen-http=[::]:7301
            - --listen-sentinel=[::]:7401
            # For libraries in cluster mode: cluster.
            - --redis-mode=standalone
            - --log-format=json
            - --election-timeout-ms=1000
            - --aclfile=/secrets/users/users.acl
            - --tls-cert-file=/secrets/client/tls.crt
            - --tls-key-file=/secrets/client/tls.key
            - --peer-tls-cert-file=/secrets/peer/tls.crt
            - --peer-tls-key-file=/secrets/peer/tls.key
            - --peer-tls-ca-file=/secrets/peer/ca.crt
          ports:
            - {name: client, containerPort: 7101}
            - {name: peer, containerPort: 7201}
            - {name: http, containerPort: 7301}
            - {name: sentinel, containerPort: 7401}
          # The pod leaves its Service a little after the stop has begun, and must take connections until then.
          lifecycle:
            preStop:
              exec: {command: [sleep, "3"]}
          livenessProbe:
            httpGet: {path: /livez, port: http}
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 2
          resources:
            requests: {cpu: "2", memory: 6Gi}
            limits: {memory: 6Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: users, mountPath: /secrets/users}
            - {name: client, mountPath: /secrets/client}
            - {name: peer, mountPath: /secrets/peer}
      volumes:
        - {name: users, secret: {secretName: q-users}}
        - {name: client, secret: {secretName: q-client}}
        - {name: peer, secret: {secretName: q-peer}}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 8Gi}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: q-backups, namespace: prod}
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 26Gi}
---
# Keeps the last 24 backups. Copy them out of the cluster, too.
apiVersion: batch/v1
kind: CronJob
metadata: {name: q-backup, namespace: prod}
spec:
  schedule: "17 * * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      # A job whose pod cannot start would stay active for ever, and so forbid all later jobs.
      activeDeadlineSeconds: 3000
      template:
        spec:
          restartPolicy: OnFailure
          enableServiceLinks: false
          automountServiceAccountToken: false
          securityContext:
            runAsNonRoot: true
            runAsUser: 1000
            fsGroup: 1000
            fsGroupChangePolicy: OnRootMismatch
            seccompProfile: {type: RuntimeDefault}
          containers:
            - name: backup
              image: quorate:0.3.0
              securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
              command:
                - sh
                - -c
                - >-
                  quorate snapshot save "/data/hour-`date +%H`.qs"
                  --connect=q-0.q.prod.svc:7101,q-1.q.prod.svc:7101,q-2.q.prod.svc:7101
                  --tls-ca-cert-file=/secrets/client/ca.crt
                  --user=backup --password-file=/secrets/users/backup-password
              volumeMounts:
                - {name: data, mountPath: /data}
                - {name: users, mountPath: /secrets/users}
                - {name: client, mountPath: /secrets/client}
          volumes:
            - {name: data, persistentVolumeClaim: {claimName: q-backups}}
            - {name: users, secret: {secretName: q-users, items: [{key: backup-password, path: backup-password}]}}
            - {name: client, secret: {secretName: q-client, items: [{key: ca.crt, path: ca.crt}]}}
