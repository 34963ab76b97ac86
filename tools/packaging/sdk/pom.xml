<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <parent>
    <groupId>kelson</groupId>
    <artifactId>kelson-parent</artifactId>
    <version>@VERSION@</version>
    <relativePath>parent.xml</relativePath>
  </parent>
  <artifactId>kelson-sdk</artifactId>
  <description>Write a scheduler for Kelson in Java.</description>
  <url>@HOMEPAGE@</url>
  <licenses>
    <license><name>Apache-2.0</name></license>
  </licenses>

  <build>
    <sourceDirectory>src</sourceDirectory>
    <resources>
      <resource>
        <directory>.</directory>
        <includes><include>LICENSE</include></includes>
        <targetPath>META-INF</targetPath>
      </resource>
    </resources>
    <plugins>
      <plugin>
        <artifactId>maven-jar-plugin</artifactId>
        <version>3.4.2</version>
        <configuration>
          <!-- The SDK calls a project's class, so it is compiled with that of the template. -->
          <excludes><exclude>scheduler/**</exclude></excludes>
        </configuration>
      </plugin>
    </plugins>
  </build>
</project>
