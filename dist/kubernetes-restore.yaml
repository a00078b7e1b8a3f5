# Makes the first node of a new cluster from a backup of kubernetes.yaml.
#
# 1. Run `kubectl -n prod scale statefulset q --replicas 0`, and wait until the pods are gone.
# 2. Name the backup below, apply this file, and wait until its Job is complete.
# 3. Run `kubectl -n prod delete job/q-restore pvc/data-q-1 pvc/data-q-2`, and scale to 3. Nodes 2 and 3 join by
#    themselves.
apiVersion: batch/v1
kind: Job
metadata: {name: q-restore, namespace: prod}
spec:
  backoffLimit: 0
  template:
    spec:
      restartPolicy: Never
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: restore
          image: quorate:0.3.0
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          env:
            - {name: BACKUP, value: hour-00.qs}
          command:
            - sh
            - -ec
            # The old directory stays, under another name.
            - |
              quorate snapshot restore "/backups/$BACKUP" --into /data/restored --id 1 \
                --peer q-0.q.prod.svc:7201 --client q-0.q.prod.svc:7101
              if [ -e /data/node ]; then mv /data/node "/data/before-`date +%s`"; fi
              mv /data/restored /data/node
              sync /data/
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: backups, mountPath: /backups, readOnly: true}
      volumes:
        - {name: data, persistentVolumeClaim: {claimName: data-q-0}}
        - {name: backups, persistentVolumeClaim: {claimName: q-backups}}
