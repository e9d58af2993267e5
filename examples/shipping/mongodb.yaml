# A MongoDB for a trial. It has no password, and loses its data when the Pod is deleted.
apiVersion: v1
kind: Service
metadata:
  name: mongodb
spec:
  selector: {app: mongodb}
  ports: [{port: 27017}]
---
apiVersion: v1
kind: Pod
metadata:
  name: mongodb
  labels: {app: mongodb}
spec:
  containers:
    - name: mongodb
      image: mongo:8.0
      # Only a replica set has change streams.
      command: [mongod, --replSet=rs0, --bind_ip_all, --nounixsocket, --wiredTigerCacheSizeGB=0.25]
      readinessProbe:
        tcpSocket: {port: 27017}
        periodSeconds: 2
      resources:
        requests: {cpu: 100m, memory: 256Mi}
        limits: {memory: 1Gi}
      volumeMounts: [{name: data, mountPath: /data/db}]
      securityContext:
        allowPrivilegeEscalation: false
        capabilities: {drop: [ALL]}
        runAsNonRoot: true
        runAsUser: 999
        seccompProfile: {type: RuntimeDefault}
  volumes: [{name: data, emptyDir: {}}]
