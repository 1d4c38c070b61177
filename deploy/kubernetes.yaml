# Three nodes that find each other by name, and all serve PostgreSQL at ouro-postgres:5432.
# First make the secret that they share, and the password of the user postgres, once:
#   kubectl create secret generic ouro --from-literal=secret="$(openssl rand -hex 32)" \
#     --from-literal=postgres-password="$(openssl rand -hex 16)"
# For continuous backup, put BACKUP_TARGET=s3://bucket/ouro and the bucket's credentials into options.env:
#   kubectl create secret generic ouro-options --from-env-file=options.env
apiVersion: v1
kind: Service
metadata:
  name: ouro
spec:
  clusterIP: None
  # Nodes look for each other before they are ready.
  publishNotReadyAddresses: true
  selector: {app: ouro}
  ports:
    - {name: cql, port: 9042}
    - {name: peers, port: 7000}
    - {name: admin, port: 7070}
---
apiVersion: v1
kind: Service
metadata:
  name: ouro-postgres
spec:
  selector: {app: ouro}
  ports:
    - {name: postgres, port: 5432}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: ouro
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: ouro}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: ouro
spec:
  serviceName: ouro
  replicas: 3
  # A pod with an empty volume is ready only once the others run.
  podManagementPolicy: Parallel
  # Under that policy, a rolling update may delete a pod while another is down, and the cluster would lose its majority.
  # So a change reaches a pod only when you delete it: see "Restart" in docs/operations/deploying.md.
  # The null is for an existing StatefulSet, which keeps the defaults of a rolling update, and would refuse this type.
  updateStrategy: {type: OnDelete, rollingUpdate: null}
  selector:
    matchLabels: {app: ouro}
  template:
    metadata:
      labels: {app: ouro}
    spec:
      # Variables of services would look like options.
      enableServiceLinks: false
      # For the hook preStop, and then a minute for the node.
      terminationGracePeriodSeconds: 200
      securityContext: {runAsNonRoot: true, runAsUser: 7070, fsGroup: 7070}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: ouro}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app: ouro}
      containers:
        - name: ouro
          image: ourodb
          command: [sh, -c]
          args:
            - |
              # A node can't change its rack, so only a new volume takes the pod's zone, and then keeps it.
              [ -e "$OURO_DATA" ] || printf %s "$ZONE" > "$OURO_DATA.rack"
              [ -s "$OURO_DATA.rack" ] && set -- --rack "$(cat "$OURO_DATA.rack")"
              # The first pod founds the cluster once the other two answer that they are new, too.
              # A pod that was scaled away comes back with the volume of a node that has left.
              exec ouro serve --join ouro-0.ouro,ouro-1.ouro,ouro-2.ouro --bootstrap on \
                --rejoin on --admin-host-name "$HOSTNAME.ouro" "$@"
          env:
            - name: OURO_LISTEN
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            # Kubernetes copies this label from the pod's machine, from version 1.35 on.
            - name: ZONE
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            # Sorts and large transactions spill here. On the machine's root disk, they could get the pod evicted.
            - name: TMPDIR
              value: /var/lib/ourodb
            - name: OURO_AUTH
              value: password
            - name: OURO_SECRET
              valueFrom: {secretKeyRef: {name: ouro, key: secret}}
            - name: OURO_POSTGRES
              value: "5432"
            - name: OURO_POSTGRES_PASSWORD
              valueFrom: {secretKeyRef: {name: ouro, key: postgres-password}}
          # Further variables, such as those for TLS and for backups to s3://.
          envFrom:
            - secretRef: {name: ouro-options, optional: true}
          # The node sizes its caches by the limit. A limit on CPU would pause it, and so cause elections.
          resources:
            requests: {cpu: "2", memory: 4Gi}
            limits: {memory: 4Gi}
          ports:
            - {name: postgres, containerPort: 5432}
            - {name: cql, containerPort: 9042}
            - {name: admin, containerPort: 7070}
          readinessProbe:
            httpGet: {path: "/ready?strict", port: admin}
            timeoutSeconds: 5
            periodSeconds: 5
          lifecycle:
            # It delays an unsafe stop, but can't prevent one.
            preStop:
              exec:
                command: [sh, -c, 'ouro ok-to-stop --data "$OURO_DATA" --wait --timeout 120']
          volumeMounts:
            - {name: data, mountPath: /var/lib/ourodb}
            - {name: tls, mountPath: /etc/ourodb/tls, readOnly: true}
      volumes:
        - name: tls
          secret: {secretName: ouro-tls, optional: true, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 100Gi}
---
# Turns continuous backup on. It fails until the nodes are ready, and leaves your own schedule alone.
apiVersion: batch/v1
kind: Job
metadata:
  name: ouro-backup
spec:
  backoffLimit: 20
  # A Job can't be changed, so it must be gone before this file is applied with another image.
  activeDeadlineSeconds: 3600
  ttlSecondsAfterFinished: 600
  template:
    spec:
      restartPolicy: OnFailure
      enableServiceLinks: false
      securityContext: {runAsNonRoot: true, runAsUser: 7070, fsGroup: 7070}
      containers:
        - name: backup
          image: ourodb
          command: [sh, -c]
          args:
            - |
              exec ouro backup "${BACKUP_TARGET:?put it into the secret ouro-options}" \
                --every=1h --keep=7d --continuous --unless-scheduled --admin=ouro-0.ouro:7070
          env:
            - name: OURO_SECRET
              valueFrom: {secretKeyRef: {name: ouro, key: secret}}
          envFrom:
            - secretRef: {name: ouro-options, optional: true}
          volumeMounts:
            - {name: tls, mountPath: /etc/ourodb/tls, readOnly: true}
      volumes:
        - name: tls
          secret: {secretName: ouro-tls, optional: true, defaultMode: 0440}
