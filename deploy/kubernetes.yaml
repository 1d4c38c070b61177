# Three nodes that find each other by name, and all serve PostgreSQL at ouro-postgres:5432.
# First make the secret that they share, and the password of the user postgres, once:
#   kubectl create secret generic ouro --from-literal=secret="$(openssl rand -hex 32)" \
#     --from-literal=postgres-password="$(openssl rand -hex 16)"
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
  # A cancel comes on a connection of its own, and has to reach the same server.
  sessionAffinity: ClientIP
  # The longest that Kubernetes allows. It counts from the client's last new connection.
  sessionAffinityConfig:
    clientIP: {timeoutSeconds: 86400}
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
  # An upgrade goes on to the next pod once this one has got what it missed.
  minReadySeconds: 15
  selector:
    matchLabels: {app: ouro}
  template:
    metadata:
      labels: {app: ouro}
    spec:
      # Variables of services would look like options.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 60
      securityContext: {runAsNonRoot: true, runAsUser: 7070, fsGroup: 7070}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: ouro}
      containers:
        - name: ouro
          image: ourodb
          command: [sh, -c]
          args:
            - |
              # The first pod founds the cluster once the other two answer that they are new, too.
              # A pod that was scaled away comes back with the volume of a node that has left.
              exec ouro serve --join ouro-0.ouro,ouro-1.ouro,ouro-2.ouro --bootstrap on \
                --rejoin on --admin-host-name "$HOSTNAME.ouro"
          env:
            - name: OURO_LISTEN
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - name: OURO_SECRET
              valueFrom: {secretKeyRef: {name: ouro, key: secret}}
            - name: OURO_POSTGRES
              value: "5432"
            - name: OURO_POSTGRES_PASSWORD
              valueFrom: {secretKeyRef: {name: ouro, key: postgres-password}}
          ports:
            - {name: postgres, containerPort: 5432}
            - {name: cql, containerPort: 9042}
            - {name: admin, containerPort: 7070}
          readinessProbe:
            httpGet: {path: /ready, port: admin}
            timeoutSeconds: 5
          volumeMounts:
            - {name: data, mountPath: /var/lib/ourodb}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 100Gi}
---
# It ends once all nodes serve. The cluster keeps that choice, also for later pods.
apiVersion: batch/v1
kind: Job
metadata:
  name: ouro-servers
spec:
  backoffLimit: 100
  # A finished Job would refuse a manifest with another image.
  ttlSecondsAfterFinished: 600
  template:
    spec:
      restartPolicy: OnFailure
      enableServiceLinks: false
      securityContext: {runAsNonRoot: true, runAsUser: 7070}
      containers:
        - name: servers
          image: ourodb
          command: [ouro, servers, all, --admin, "ouro-0.ouro:7070"]
          env:
            - name: OURO_SECRET
              valueFrom: {secretKeyRef: {name: ouro, key: secret}}
