# In the folder of the sources: docker build -f deploy/Dockerfile -t ourodb .
FROM python:3.14-slim AS wheel
WORKDIR /tmp/ourodb
# The compiler in its locked version, in place of the one that pip would fetch.
COPY requirements requirements
RUN pip install --require-hashes -r requirements/runtime.txt -r requirements/wheels.txt
COPY pyproject.toml setup.py mypyc.ini MANIFEST.in README.md LICENSE ./
COPY deploy/wheels.py deploy/lookups.py deploy/compiled.txt deploy/
COPY src src
RUN OURO_COMPILE=1 pip wheel --no-build-isolation --no-deps --wheel-dir dist .

FROM python:3.14-slim
COPY requirements/runtime.txt /tmp/
RUN pip install --no-cache-dir --require-hashes -r /tmp/runtime.txt
COPY --from=wheel /tmp/ourodb/dist /tmp/dist
RUN pip install --no-cache-dir "$(echo /tmp/dist/*.whl)[sql,postgres,s3]"
RUN ouro install-postgres
RUN useradd --uid 7070 --home-dir /var/lib/ourodb --create-home ourodb
# A new volume that is mounted here gets this owner.
RUN install -d -m 700 -o ourodb /mnt/backups
USER 7070
ENV OURO_DATA=/var/lib/ourodb/data
VOLUME /var/lib/ourodb
EXPOSE 5432 9042 7000 7070
# The host name leads to the container's address.
CMD ["sh", "-c", "exec ouro serve --listen \"$HOSTNAME\""]
HEALTHCHECK --start-period=60s CMD python3 -c "import urllib.request as web; web.urlopen('http://$HOSTNAME:7070/ready')"
