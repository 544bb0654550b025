//! Runs the usual linter on each JavaScript, Java, Go, Python and shell file, and the type checker on the product's
//! JavaScript. The files in `unlinted.txt` are older than these checks, and are left out.

use std::path::Path;
use std::process::Command;
use std::{env, fs};

use anyhow::{Context, Result, ensure};
use harness::kafka::artifacts::{Artifacts, KAFKA_VERSIONS};
use harness::kafka::{flink, kfake};
use harness::workspace_root;

use crate::dist::TemporaryDirectory;
use crate::setup::tool;
use crate::{exec, sources};

const UNLINTED: &str = include_str!("../unlinted.txt");
/// This comment turns type checks on for one file. `--checkJs` would also check the older files that it imports.
const TYPE_CHECK: &str = "// @ts-check";

/// The folder whose scripts must pass the type check.
const CONSOLE: &str = "crates/server/console";

/// Each sample has a path and a sound text. Replacing the third string with the fourth adds a mistake.
const SAMPLES: [[&str; 4]; 7] = [
    ["a.js", "export const same = (a, b) => a === b;\n", "===", "=="],
    ["crates/server/console/a.js", "// @ts-check\nexport const one = Math.abs(1);\n", "(1)", "('1')"],
    ["crates/server/console/b.js", "// @ts-check\nexport const one = 1;\n", TYPE_CHECK, ""],
    ["A.java", "class A { java.util.List<String> names; }\n", "<String>", ""],
    ["a.go", "package a\n\nimport \"fmt\"\n\nfunc A() { fmt.Printf(\"%d\", 1) }\n", "%d", "%s"],
    ["a.py", "print(1)\n", "1", "unknown"],
    ["script", "#!/bin/sh\nls \"$1\"\n", "\"", ""],
];

pub fn run() -> Result<()> {
    let mut files = sources::list()?;
    files.retain(|file| !UNLINTED.lines().any(|line| file == Path::new(line)));
    files.iter().try_for_each(|file| lint(&workspace_root(), file))
}

/// Checks that each linter accepts a sound file and refuses one with a mistake.
pub fn check_samples() -> Result<()> {
    let folder = TemporaryDirectory::new("lint-samples")?;
    let root = folder.path();
    fs::create_dir_all(root.join(CONSOLE))?;
    fs::write(root.join("go.mod"), "module a\n")?;
    for [name, sound, from, to] in SAMPLES {
        fs::write(root.join(name), sound.replace(from, to))?;
        ensure!(lint(root, Path::new(name)).is_err(), "no linter finds the mistake in the sample {name}");
        fs::write(root.join(name), sound)?;
        lint(root, Path::new(name))?;
    }
    Ok(())
}

/// Checks one file, whose path is relative to `root`.
fn lint(root: &Path, file: &Path) -> Result<()> {
    let path = root.join(file);
    let content = fs::read(&path).with_context(|| format!("read {}", path.display()))?;
    let first_line = String::from_utf8_lossy(content.split(|byte| *byte == b'\n').next().unwrap_or_default());
    let run = |command: &mut Command| {
        let (passed, output) = exec::capture(command.current_dir(path.parent().unwrap_or(root)))?;
        ensure!(passed, "{}:\n{output}", file.display());
        Ok(())
    };
    let run_tool = |name, flags: &str| {
        let (program, search) = (tool(name)?, env::var_os("PATH").unwrap_or_default());
        // tsc needs the Node.js that is installed beside it.
        let search = env::join_paths(env::split_paths(&search).chain(program.parent().map(Path::to_owned)))?;
        // The launcher from conda-forge finds tsc through this variable.
        let prefix = program.ancestors().nth(2).map(|prefix| ("CONDA_PREFIX", prefix));
        run(Command::new(&program).envs(prefix).env("PATH", search).args(flags.split(' ')).arg(&path))
    };
    let is_script = first_line.starts_with("#!") && first_line.split(' ').any(|word| word.ends_with("sh"));
    match file.extension().and_then(|extension| extension.to_str()).or(is_script.then_some("sh")) {
        Some("js" | "mjs" | "cjs") => {
            if file.starts_with(CONSOLE) {
                ensure!(
                    first_line == TYPE_CHECK,
                    "{} must start with the line `{TYPE_CHECK}`",
                    file.display()
                );
                run_tool("tsc", "--allowJs --noEmit --strict --target es2022 --module preserve")?;
            }
            run_tool("biome", "lint --error-on-warnings")
        }
        Some("java") => {
            let [.., newest] = KAFKA_VERSIONS;
            let classes = TemporaryDirectory::new("lint-classes")?;
            let mut javac = Command::new("javac");
            // The two lints that are off only concern the libraries' jars.
            javac.args(["-Xlint:all,-path,-classfile", "-Werror", "-proc:none", "-d"]).arg(classes.path());
            if file.parent().is_some_and(|folder| folder.ends_with("flink")) {
                javac.arg("-sourcepath").arg(root.join(flink::SHARED_SOURCES));
                return run(javac.arg("-cp").arg(Artifacts::ensure_flink()?.class_path()).arg(&path));
            }
            let jars = [Artifacts::ensure(newest)?, Artifacts::ensure_streams(newest)?];
            run(javac.arg("-cp").arg(jars.map(|jars| jars.class_path()).join(":")).arg(&path))
        }
        // Go can only check a whole package.
        Some("go") => run(kfake::go().arg("vet")),
        Some("py") => run_tool("ruff", "check --no-cache"),
        Some("sh" | "bash") => run_tool("shellcheck", "--"),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_unlinted_files_exist() {
        for file in UNLINTED.lines().filter(|line| !line.starts_with('#')) {
            assert!(workspace_root().join(file).is_file(), "{file}");
        }
    }
}
