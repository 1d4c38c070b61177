<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>ourodb.clients</groupId>
  <artifactId>jdbc</artifactId>
  <version>1</version>
  <dependencies>
    <dependency>
      <groupId>com.ing.data</groupId>
      <artifactId>cassandra-jdbc-wrapper</artifactId>
      <version>4.16.3</version>
      <exclusions>
        <!-- A plugin brings driver 4.13 as well, which sees no schema once a table has a vector. -->
        <exclusion>
          <groupId>com.datastax.oss</groupId>
          <artifactId>java-driver-core</artifactId>
        </exclusion>
        <exclusion>
          <groupId>com.datastax.oss</groupId>
          <artifactId>java-driver-shaded-guava</artifactId>
        </exclusion>
      </exclusions>
    </dependency>
  </dependencies>
</project>
