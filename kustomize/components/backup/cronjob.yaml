apiVersion: batch/v1
kind: CronJob
metadata:
  name: backup
  labels:
    app.kubernetes.io/name: backup
    app.kubernetes.io/part-of: farview
spec:
  schedule: "17 2 * * *"
  # A run must not delete blocks that another one is about to record.
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      # A repeated run copies only what is missing.
      backoffLimit: 2
      template:
        metadata:
          labels:
            app.kubernetes.io/name: backup
            app.kubernetes.io/part-of: farview
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          securityContext:
            runAsNonRoot: true
            runAsUser: 65534
            runAsGroup: 65534
            fsGroup: 65534
            seccompProfile: {type: RuntimeDefault}
          containers:
            - name: backup
              image: farview
              args:
                - tools
                - bucket
                - backup
                - --objstore.config-file=/etc/farview/objstore/objstore.yaml
                - --objstore-backup.config-file=/etc/farview/objstore-backup/objstore.yaml
                - --delete
                - --keep=14d
              resources:
                requests: {cpu: 100m, memory: 256Mi}
                limits: {memory: 1Gi}
              securityContext:
                runAsNonRoot: true
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: {drop: [ALL]}
              volumeMounts:
                - {name: tmp, mountPath: /tmp}
                - {name: objstore, mountPath: /etc/farview/objstore, readOnly: true}
                - {name: objstore-backup, mountPath: /etc/farview/objstore-backup, readOnly: true}
          volumes:
            # Needs room for the largest block, whose checksums are read before older blocks leave the backup.
            - name: tmp
              emptyDir: {}
            - name: objstore
              secret: {secretName: objstore}
            - name: objstore-backup
              secret: {secretName: objstore-backup}
