impl Service {
    async fn tick() -> Result<(), Status> {
        let __lock_name = ::lock_runtime::__private::concat!(
            ::lock_runtime::__private::module_path!(), "::", "tick"
        );
        {
            use ::lock_runtime::__private::arguments as __lock_arguments;
            let () = __lock_arguments::key;
            let () = __lock_arguments::ttl;
            let () = __lock_arguments::on_busy;
            let () = __lock_arguments::on_error;
        }
        let __lock_keys = [::lock_runtime::__private::IntoKey::into_key("k")];
        let __lock_request = ::lock_runtime::__private::request(__lock_name, __lock_keys)
            .ttl(::lock_runtime::__private::Duration::from_millis(8000u64))
            .without_on_cancel(false);
        let mut __lock_guard = ::lock_runtime::__private::Guard::new(__lock_request);
        if let ::lock_runtime::__private::Err(__lock_error) = __lock_guard
            .acquire()
            .await
        {
            return if __lock_error.is_for_on_busy() {
                <Result<(), Status> as ::lock_runtime::fallback::SkipValue>::skipped()
            } else {
                <Result<
                    (),
                    Status,
                > as ::lock_runtime::fallback::Answer>::answer(
                    __lock_error,
                    |error| Err(status(error)),
                )
            };
        }
        let __lock_outcome = ::lock_runtime::__private::KeptUntilReleased({
            let __lock_body = ::lock_runtime::__private::pin!(
                async move { if let ::lock_runtime::__private::Some(__lock_value) =
                ::lock_runtime::__private::None:: < Result < (), Status > > { return
                __lock_value; } { write(). await } }
            );
            __lock_guard.run(__lock_body).await
        });
        __lock_guard.finish(__lock_outcome.0.is_ok()).await;
        return match __lock_outcome.0 {
            ::lock_runtime::__private::Ok(__lock_value) => __lock_value,
            ::lock_runtime::__private::Err(__lock_error) => {
                <Result<
                    (),
                    Status,
                > as ::lock_runtime::fallback::Answer>::answer(
                    __lock_error,
                    |error| Err(status(error)),
                )
            }
        };
    }
}
