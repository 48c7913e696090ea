"""Small Maven and Gradle projects that need only the libraries which the tests' tools provide."""

from pathlib import Path

LIBRARIES = Path(__file__).parents[3].joinpath(".venv/maven-repository/usr/share").resolve()
QUICK_JVM = "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Xshare:auto"
PLAIN = "<groupId>org.sample</groupId><version>1-SNAPSHOT</version>"


def pom(name, content=""):
    head = f"<modelVersion>4.0.0</modelVersion>{PLAIN}<artifactId>{name}</artifactId>"
    return f"<project>{head}{content}</project>"


def junit_pom(name, surefire=""):
    plugins = ""
    for plugin in ("maven-resources-plugin", "maven-compiler-plugin", "maven-surefire-plugin"):
        versions = LIBRARIES.glob(f"maven-repo/org/apache/maven/plugins/{plugin}/*/*.jar")
        names = [path.parent.name for path in versions] or ["0"]  # `make test` installs no Maven
        version = max(names, key=lambda text: [*map(int, text.split("."))])
        settings = f"<configuration>{surefire}</configuration>" if "surefire" in plugin else ""
        plugins += f"<plugin><artifactId>{plugin}</artifactId><version>{version}</version>{settings}</plugin>"
    junit = "<groupId>junit</groupId><artifactId>junit</artifactId><version>4.x</version>"
    level = (
        "<maven.compiler.source>11</maven.compiler.source><maven.compiler.target>11</maven.compiler.target>"
    )
    dependencies = f"<dependencies><dependency>{junit}</dependency></dependencies>"
    return pom(
        name, f"<properties>{level}</properties>{dependencies}<build><plugins>{plugins}</plugins></build>"
    )


def parent_pom(*modules):
    listed = "".join(f"<module>{name}</module>" for name in modules)
    return pom("parent", f"<packaging>pom</packaging><modules>{listed}</modules>")


def junit_class(name, **bodies):
    methods = "".join(f"    @Test public void {title}() {{ {body} }}\n" for title, body in bodies.items())
    return f"package shop;\nimport org.junit.*;\npublic class {name} {{\n{methods}}}\n"
